"""Decides when a snapshot, an AOF rewrite, a full sync or a migration holds too many copies.

The problem: while its receiver is behind, such a job keeps a copy of each key that changes. Copies cause no
eviction (`dataset/copies.py`), so they could double the node's memory. But a plain limit would also end every
retry, since that meets the same writes. The node could then never save, or never get a replica.

The rule: a job is given up when it is over `maxmemory-copies` and its receiver has taken nothing for some
time. For a first attempt, that time is zero. After one was given up it is two seconds, and it doubles with
each further failure, up to `repl-timeout`. A success resets it. Without `maxmemory-copies`, the limit is
64 MB and the time is `repl-timeout`.

Why it ends: a retry outlasts any receiver that makes progress, however slow. It holds at most one copy of
each key.
"""

from __future__ import annotations

from shoal.node.dataset.copies import CopyJob
from shoal.node.server.state.context import ServerContext

DEFAULT_LIMIT_BYTES = 64 << 20

MAX_COUNTED_MS = 1000
"""A longer time between two checks is a pause of this node, and says nothing about the receiver."""


class CopyLimit:
    """The limit for one attempt at a job. Call `check` several times a second."""

    def __init__(self, context: ServerContext, job: CopyJob) -> None:
        self._context = context
        self._job = job
        self._failures = context.keyspace.copies.failures[job]
        self._taken_bytes = self._stalled_ms = 0
        self._checked_ms = context.keyspace.steady_ms

    def check(self, held_bytes: int, taken_bytes: int) -> str | None:
        """Return the reason if the job must be given up. `taken_bytes` is the receiver's total so far."""
        config = self._context.config
        keyspace = self._context.keyspace
        passed_ms = min(keyspace.steady_ms - self._checked_ms, MAX_COUNTED_MS)
        self._stalled_ms = self._stalled_ms + passed_ms if taken_bytes == self._taken_bytes else 0
        self._checked_ms = keyspace.steady_ms
        self._taken_bytes = taken_bytes
        limit = config.maxmemory_copies or DEFAULT_LIMIT_BYTES
        seconds = self._seconds_to_wait
        if held_bytes <= limit or self._stalled_ms < seconds * 1000:
            return None
        self._failures += 1
        keyspace.copies.failures[self._job] = self._failures
        self._stalled_ms = 0
        reason = f"it holds {held_bytes} bytes of copies, over the limit of {limit} (maxmemory-copies)"
        return f"{reason}, and has made no progress for {seconds} s" if seconds else reason

    @property
    def _seconds_to_wait(self) -> int:
        """How long the receiver may stall while the job is over the limit.

        It doubles with each failed attempt.
        """
        config = self._context.config
        if not config.maxmemory_copies:
            return config.repl_timeout
        return min(1 << self._failures, config.repl_timeout) if self._failures else 0

    def succeeded(self) -> None:
        """Forget the failures of this kind of job, so that its next attempt counts as a first one."""
        del self._context.keyspace.copies.failures[self._job]

"""When the proxy retries a client's requests that no primary has accepted, and for how long."""

from __future__ import annotations

from shoal.node.server.cluster.outage import GRACE_MS
from shoal.node.server.jobs.schedule import NOW
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.state.context import ServerContext

MAX_DELAY_MS = 64
SAME_OUTAGE_MS = 1000
"""A pipelined command that would wait so soon after another has timed out gets its error at once."""
_IMMEDIATE_ATTEMPTS = 2
"""Enough to follow MOVED and then ASK."""


class Backoff:
    """Exponential backoff with jitter. It restarts whenever another request heads the client's queue."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self.request: Request | None = None
        """The request that `attempts` counts for."""
        self.attempts = 0
        self._since_ms = 0
        self._outage_known_until_ms = 0

    def is_delaying(self, request: Request) -> bool:
        """Whether the request has used up its immediate attempts."""
        return self.request is request and self.attempts >= _IMMEDIATE_ATTEMPTS

    def next_attempt_ms(self, request: Request, queued_bytes: int) -> int:
        """Return when to retry the queue that begins with `request`.

        The result is a monotonic time, or `NOW`. `queued_bytes` is the size of all the client's requests. The
        caller counts the attempts.
        """
        if self.request is not request:
            self.request = request
            self.attempts = 0
            self.restart_timeout()
        if not self.is_delaying(request):
            return NOW
        longest_ms = MAX_DELAY_MS + queued_bytes // 1024  # each attempt sends them again
        delay_ms = min(2 ** min(self.attempts - 1, 10), longest_ms)
        # Without jitter, clients that retry in step would always be skipped behind the same one.
        return self._context.keyspace.steady_ms + self._context.rng.randint(delay_ms // 2, delay_ms)

    def restart_timeout(self) -> None:
        """Count the timeout from now: for a new request, or after a wait that is not due to an outage."""
        self._since_ms = self._context.keyspace.steady_ms

    @property
    def has_timed_out(self) -> bool:
        """Whether there has been enough time to detect a silent primary and elect another."""
        waited_ms = self._context.keyspace.steady_ms - self._since_ms
        return waited_ms > self._context.config.cluster_node_timeout + GRACE_MS

    @property
    def is_outage_known(self) -> bool:
        """Whether an earlier command of the same pipeline has just timed out."""
        return self._context.keyspace.steady_ms < self._outage_known_until_ms

    def record_timeout(self, *, has_more_commands: bool) -> None:
        """Note that a request has timed out, so that the rest of its pipeline does not wait again."""
        now_ms = self._context.keyspace.steady_ms
        self._outage_known_until_ms = now_ms + SAME_OUTAGE_MS if has_more_commands else 0

"""Decides whether the disk hangs, from how long its fsyncs have been pending.

How it arises: a network volume is cut off, or a device stops answering. No call fails; they never return.
Why it matters: the node answers pings while nothing reaches its disk, and its next save would freeze it.
The rule: the disk hangs once an fsync has been pending for a node timeout. It has recovered once none is
pending, and a later one has finished in time. So a disk that is always too slow does not flap.
Why a healthy disk is not suspected: time counts only while the process runs, and a large flush extends the
timeout of all fsyncs that may be queued behind it.
"""

from __future__ import annotations

from shoal.support.lazy_dataclasses import dataclass

NO_RESPONSE = "the disk does not respond"
MIN_TIMEOUT_MS = 1000
"""Applies if the node timeout is shorter."""
MAX_STEP_MS = 250
"""A longer gap between two steps means that the process was paused or starved, and so were its threads."""
MIN_BYTES_PER_MS = 10_000
"""The throughput that any working disk is assumed to reach."""


@dataclass(slots=True, eq=False)
class PendingSync:
    size: int
    """The number of bytes that it flushes."""
    waited_ms: int = 0
    allowed_ms: int = MIN_TIMEOUT_MS
    is_done: bool = False
    """Any thread may set this."""

    @property
    def is_overdue(self) -> bool:
        return self.waited_ms >= self.allowed_ms


class DiskWatch:
    """The runtime registers each fsync with `begin`, and calls `advance` at least ten times a second."""

    def __init__(self) -> None:
        self.is_hung = False
        self.timeout_ms: int | None = None
        """None until the node has loaded its files. Until then, it waits for its disk without a limit."""
        self.snapshot_bytes = 0
        """How much the writers of snapshots are flushing now."""
        self._syncs: list[PendingSync] = []
        self._advanced_ms = 0

    @property
    def is_waiting(self) -> bool:
        return not all(sync.is_done for sync in self._syncs)

    def begin(self, size: int, steady_ms: int) -> PendingSync:
        """Register an fsync of `size` bytes. The caller sets `is_done` on the result when it returns."""
        self.advance(steady_ms)
        sync = PendingSync(size)
        self._syncs.append(sync)
        return sync

    def advance(self, steady_ms: int) -> None:
        """Count the time since the last call against the pending fsyncs, and update `is_hung`."""
        step_ms = min(steady_ms - self._advanced_ms, MAX_STEP_MS)
        self._advanced_ms = steady_ms
        if self._syncs and all(sync.is_done and not sync.is_overdue for sync in self._syncs):
            self.is_hung = False
        self._syncs = [sync for sync in self._syncs if not sync.is_done]
        if self.timeout_ms is None:
            return
        queued_bytes = self.snapshot_bytes + sum(sync.size for sync in self._syncs)
        for sync in self._syncs:
            sync.allowed_ms = max(sync.allowed_ms, self.timeout_ms, queued_bytes // MIN_BYTES_PER_MS)
            sync.waited_ms += step_ms
            if sync.is_overdue:
                self.is_hung = True

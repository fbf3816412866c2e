"""Records problems of the disk and the clock in the history that CLUSTER EVENTS returns."""

from __future__ import annotations

from shoal.cluster.state.history import Kind, Tag, error_tags
from shoal.node.server.persistence.aof_state import AofMode, AofState
from shoal.node.server.state.context import ServerContext

CLOCK_JUMP_MS = 2000


class HostProblems:
    def __init__(self, context: ServerContext, aof: AofState) -> None:
        self._context = context
        self._aof = aof
        self._clock_offset_ms: int | None = None

    def check(self, nodes_file_error: str) -> None:
        """Record disk errors and clock jumps, once per tick.

        A disk error is repeated while it lasts, which shows that it is current.
        """
        context = self._context
        if nodes_file_error:
            self._record_disk_error(f"cannot save nodes.conf: {nodes_file_error}")
        if context.gates.aof_error:
            self._record_disk_error(f"cannot write the AOF: {context.gates.aof_error}")
        if self._aof.state is AofMode.WAITING and not self._aof.last_rewrite_ok:
            self._record_disk_error(f"cannot create the AOF: {self._aof.rewrite_error}")
        # The difference between the Unix time and the monotonic clock changes only if the former is set.
        offset_ms = context.bus_ms - context.keyspace.steady_ms
        jump_ms = 0 if self._clock_offset_ms is None else offset_ms - self._clock_offset_ms
        self._clock_offset_ms = offset_ms
        if abs(jump_ms) >= CLOCK_JUMP_MS:
            direction = "back" if jump_ms < 0 else "forward"
            text = f"had its clock set {direction} by {abs(jump_ms) / 1000:.0f} seconds"
            context.record(Kind.CLOCK, text, tags=(Tag.SET_BACK,) if jump_ms < 0 else ())

    def _record_disk_error(self, text: str) -> None:
        self._context.record(Kind.DISK, text, tags=error_tags(text))

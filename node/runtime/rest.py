"""Lets an idle node tick once a second, and not ten times.

How it arises: a wake-up finds the processor's caches cold, and costs as much as a thousand GETs.
The rule: a node rests when nothing has happened for a while, and no periodic work is pending. Each turn of a
resting node is a full one, and ends the rest unless it had only pings and acknowledgments. Those end it too
if they are frequent, because full turns then cost more than the ticks.
Why nothing is late: expiry, the timeouts of blocked clients, pings and failure detection have deadlines of
their own. What is left counts in seconds, such as save points and `repl-timeout`.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.runtime.system import System
from shoal.node.server.server import Server

QUIET_MS = 2000
"""How long nothing must have happened."""
SIGNS_OF_LIFE = (b"ping", b"replconf")
MAX_TURNS_PER_SECOND = 100


class Rest:
    """`has_work` tells whether a part of the runtime needs its ticks. `on_end` must bring them forward."""

    def __init__(
        self, server: Server, system: System, has_work: Callable[[], bool], on_end: Callable[[], None]
    ) -> None:
        self._server, self._system, self._has_work, self._on_end = server, system, has_work, on_end
        self._signs_of_life = [entry for name in SIGNS_OF_LIFE if (entry := server.table.look_up([name]))]
        self.is_resting = False
        self.was_disturbed = False
        """Set this for activity that changes no counter."""
        self._counters = (0, 0, 0, 0)
        self._active_ms = system.steady_ms()
        self._second = self._earlier_turns = 0
        self._ended = system.Event()

    def tick(self) -> None:
        self.was_disturbed |= self._server.needs_ticks or self._has_work()
        if self._server.cluster is not None and not self.was_disturbed:
            self.was_disturbed = not self._server.cluster.machine.is_calm
        self.update()

    def update(self) -> None:
        """Call this after each turn while resting."""
        server, now_ms = self._server, self._system.steady_ms()
        commands = server.statistics.commands - sum([entry.calls for entry in self._signs_of_life])
        clients = server.statistics.connections_received, len(server.sessions)
        counters = commands, server.keyspace.changes, *clients
        is_calm = server.cluster is None or not server.cluster.machine.has_own_work
        is_busy = self._turns_in(now_ms // 1000) > MAX_TURNS_PER_SECOND
        if counters != self._counters or self.was_disturbed or is_busy or not is_calm:
            self._counters, self._active_ms, self.was_disturbed = counters, now_ms, False
        was_resting, self.is_resting = self.is_resting, now_ms - self._active_ms >= QUIET_MS
        if was_resting and not self.is_resting:
            self._ended.set()
            self._ended = self._system.Event()
            self._on_end()

    def _turns_in(self, second: int) -> int:
        turns = self._server.statistics.turns
        if second != self._second:
            self._second, self._earlier_turns = second, turns
        return turns - self._earlier_turns

    async def wait_for_activity(self, since_ms: int) -> None:
        """For periodic tasks: return at once, unless the node rests and has done nothing since then."""
        if self.is_resting and self._active_ms < since_ms:
            await self._ended.wait()

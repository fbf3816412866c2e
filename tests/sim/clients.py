"""Clients that increment counters and follow the redirections of `cluster/routing.py`."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.routing import Ask, Moved, Request, Serve, route
from shoal.cluster.slots import key_slot
from tests.sim.data import Version

if TYPE_CHECKING:
    from tests.sim.process import Process
    from tests.sim.world import World

WRITE_EVERY_MS = 12
MAX_REDIRECTIONS = 5
KEYS_PER_SLOT = 3


@dataclass(slots=True)
class Answer:
    """A key's value and the node that served it. `redirected_by` redirected the client there with ASK."""

    process: Process
    redirected_by: Process | None
    version: Version | None


class Clients:
    """All clients. They share one slot map."""

    def __init__(self, world: World, rng: Random) -> None:
        self._world = world
        self._rng = rng
        self._owners: dict[int, Process] = {}
        self.keys = [b"{%d}%d" % (tag, number) for tag in world.tags for number in range(KEYS_PER_SLOT)]

    def begin(self) -> None:
        delay = 1 + int(self._rng.expovariate(1 / WRITE_EVERY_MS))
        self._world.scheduler.after(delay, self._work)

    def _work(self) -> None:
        self._increment(self._rng.choice(self.keys))
        self.begin()

    def _increment(self, key: bytes) -> None:
        """INCR. The write is dropped if it is refused or would block."""
        found = self.find(key, is_write=True)
        if found is None or not found.process.accepts_writes or key in found.process.keys_in_flight:
            return
        version = Version(found.version.number + 1 if found.version else 1, found.version)
        found.process.write(key, version)
        self._world.writes.written(key, version, found)

    def find(self, key: bytes, *, is_write: bool = False) -> Answer | None:
        """Follow redirections. Return None if no node serves the key now."""
        slot = key_slot(key)
        process = self._owners.get(slot) or self._rng.choice(self._world.processes)
        redirected_by = None
        for _ in range(MAX_REDIRECTIONS):
            machine = process.machine
            if machine is None or process.paused:
                break
            data = process.data
            request = Request((key,), is_write=is_write, asking=redirected_by is not None)
            decision = route(request, machine.view, process.settings, data.holds)
            match decision:
                case Serve():
                    return Answer(process, redirected_by, data.get(key))
                case Moved(_, node):
                    redirected_by, target = None, self._world.process_at(node.ip)
                    if target is not None:
                        self._owners[slot] = target
                case Ask(_, node):
                    redirected_by, target = process, self._world.process_at(node.ip)
                case _:
                    return None
            if target is None:
                return None
            process = target
        self._owners.pop(slot, None)
        return None

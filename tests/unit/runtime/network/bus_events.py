"""Serves a cluster bus, records its events and waits for them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager

import trio
import trio.testing

from shoal.cluster.events import Event
from shoal.node.runtime.network.bus_guard import BusGuard
from shoal.node.runtime.network.cluster_bus import Bus
from shoal.node.runtime.network.reactor import Reactor
from tests.unit.runtime.reactor_parts import NoEffects, new_server

MEMBER, STRANGER = "a" * 40, "b" * 40


class RecordingHandler:
    """Records the events of the bus."""

    def __init__(self, members: int = 2) -> None:
        self.members = members
        self.events: list[Event] = []
        self.dropped = self.turns = 0

    def cluster_event(self, event: Event) -> None:
        self.events.append(event)

    def cluster_events(self, events: Iterable[Event]) -> bool:
        self.events += events
        self.turns += 1
        return False

    def count_link_over_limit(self) -> None:
        self.dropped += 1

    def is_member(self, node_id: str) -> bool:
        return node_id == MEMBER

    def count_members(self) -> int:
        return self.members


@asynccontextmanager
async def served_bus(handler: RecordingHandler, guard: BusGuard | None = None) -> AsyncIterator[Bus]:
    """A bus with a reactor that serves it."""
    async with trio.open_nursery() as nursery:
        bus = Bus(handler, nursery, guard)
        reactor = Reactor(new_server(), NoEffects(), nursery)
        reactor.add_bus(bus.fileno(), bus.serve)
        nursery.start_soon(reactor.run)
        yield bus
        bus.drop_links()
        nursery.cancel_scope.cancel()


async def until(fact: Callable[[], bool]) -> None:
    with trio.fail_after(10):
        while not fact():
            await trio.lowlevel.checkpoint()

"""Records the events of the cluster bus, and waits for them."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio
import trio.testing

from shoal.cluster.events import Event

MEMBER, STRANGER = "a" * 40, "b" * 40


class RecordingHandler:
    """Records the events of the bus."""

    def __init__(self, members: int = 2) -> None:
        self.members = members
        self.events: list[Event] = []
        self.dropped = self.turns = 0

    def cluster_event(self, event: Event) -> None:
        self.events.append(event)

    def cluster_events(self, events: Iterable[Event]) -> None:
        self.events += events
        self.turns += 1

    def count_link_over_limit(self) -> None:
        self.dropped += 1

    def is_member(self, node_id: str) -> bool:
        return node_id == MEMBER

    def count_members(self) -> int:
        return self.members


async def until(fact: Callable[[], bool]) -> None:
    with trio.fail_after(10):
        while not fact():
            await trio.lowlevel.checkpoint()

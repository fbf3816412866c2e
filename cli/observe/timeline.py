"""Merges the events of all nodes. What several nodes recorded at about the same time is one event. No I/O."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cli.observe.events import NodeEvent
from shoal.cluster.state.history import REPEATING, Kind, Note

CAPACITY = 4096
MERGE_SECONDS = 10


@dataclass(slots=True, eq=False)
class Event:
    note: Note
    time: float
    observers: dict[str, int]
    """The ids of the nodes that recorded it, each with its own id for the event."""


class Timeline:
    def __init__(self) -> None:
        self._by_subject: dict[str, list[Event]] = {}
        self._events: list[Event] = []

    @property
    def events(self) -> list[Event]:
        """All events, oldest first."""
        return sorted(self._events, key=lambda event: event.time)

    def add(self, observer: str, seen: NodeEvent) -> None:
        """Add an event that one node has seen, merging it with other nodes' reports of the same.

        Adding an event of CLUSTER EVENTS again only updates its slots.
        """
        similar = self._by_subject.setdefault(_subject(seen.note), [])
        matches = [event for event in similar if _is_same(event, observer, seen)]
        if not matches:
            similar.append(Event(seen.note, seen.first, {observer: seen.id}))
            self._events.append(similar[-1])
            self._trim()
            return
        already_reported = [event for event in matches if observer in event.observers]
        event = min(already_reported or matches, key=lambda event: abs(event.time - seen.first))
        if observer not in event.observers:
            event.observers[observer] = seen.id
            event.time = min(event.time, seen.first)
        text = max(event.note.text, seen.note.text, key=len)
        event.note = event.note._replace(text=text, slots=event.note.slots | seen.note.slots)

    def _trim(self) -> None:
        """Drop the oldest events. It waits for twice the capacity, so that the index is seldom rebuilt."""
        if len(self._events) > 2 * CAPACITY:
            self._events = self.events[-CAPACITY:]
            self._by_subject = {}
            for event in self._events:
                self._by_subject.setdefault(_subject(event.note), []).append(event)


def _subject(note: Note) -> str:
    """Return the key under which reports of the same event are grouped.

    The texts of a FAIL differ, because only a node that counted the reports can name their senders.
    """
    return note.node if note.kind is Kind.FAIL else note.text


def _is_same(event: Event, observer: str, seen: NodeEvent) -> bool:
    """Whether a node's report is of this event, and not of another one with the same subject."""
    if abs(event.time - seen.first) > MERGE_SECONDS:
        return False
    if observer not in event.observers or seen.note.kind in REPEATING:
        return True
    return seen.id > 0 and event.observers[observer] == seen.id

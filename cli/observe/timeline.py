"""Merges the events of all nodes. What several nodes recorded at about the same time is one event. No I/O."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass

from shoal.cli.observe.events import NodeEvent
from shoal.cluster.state.changes import joined
from shoal.cluster.state.history import REPEATING, Kind, Note

CAPACITY = 4096
MERGE_SECONDS = 10
_OWN_CHANGES = frozenset({Kind.ROLE, Kind.FAILOVER, Kind.SLOTS, Kind.EPOCH})
"""The node that such an event is about records it too."""


@dataclass(slots=True, eq=False)
class Event:
    note: Note
    time: float
    observers: dict[str, int]
    """The ids of the nodes that recorded it, each with its own id for the event."""


@dataclass(frozen=True, slots=True)
class Coverage:
    """The time for which the timeline has all events of a node, and the nodes that it knew at the end."""

    start: float
    end: float
    known: Container[str]


class Timeline:
    def __init__(self) -> None:
        self._by_subject: dict[str, list[Event]] = {}
        self._events: list[Event] = []
        self._doubted: set[Event] = set()
        """These look like old news, but a node's report of them may yet arrive."""
        self._old_news: set[Event] = set()

    @property
    def events(self) -> list[Event]:
        """All events but old news, oldest first."""
        hidden = self._doubted | self._old_news
        return sorted((event for event in self._events if event not in hidden), key=lambda event: event.time)

    def hide_old_news(self, coverages: Mapping[str, Coverage]) -> None:
        """Hide the changes that a node has only learned of long after they happened.

        How it arises: a node records how its view changes. After a join or a restart, that includes members
        and failovers that all others have known for long.
        The rule: an event is old news if a node that would have recorded it has not. For a change of a role
        or of slots, that is the node itself. For a join, it is any node that knows the new member.
        """
        self._doubted = set()
        for event in self._events:
            if event in self._old_news:
                continue
            ends = [coverages[node].end for node in self._nodes_without(event, coverages)]
            if ends:
                is_certain = max(ends) > event.time + MERGE_SECONDS
                (self._old_news if is_certain else self._doubted).add(event)

    def _nodes_without(self, event: Event, coverages: Mapping[str, Coverage]) -> list[str]:
        """Return the nodes that would have recorded an event at its time, but have not, then or later."""
        subject = event.note.node
        candidates: Iterable[str] = ()
        if event.note.kind in _OWN_CHANGES:
            candidates = [subject] if subject in coverages else []
        elif event.note == joined(subject):
            candidates = [
                node for node, each in coverages.items() if node != subject and subject in each.known
            ]
        similar = self._by_subject[_subject(event.note)]
        return [
            node
            for node in candidates
            if coverages[node].start < event.time
            and not any(node in each.observers and each.time >= event.time for each in similar)
        ]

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
            self._events = sorted(self._events, key=lambda event: event.time)[-CAPACITY:]
            self._old_news.intersection_update(self._events)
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

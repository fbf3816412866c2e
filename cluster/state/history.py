"""A ring of what a node has seen and decided, for CLUSTER EVENTS. No rule reads it.

A text names nodes by their ids, and reads the same on every node that records it. That lets a tool replace
the ids with addresses, and merge the histories of all nodes.
"""

from __future__ import annotations

from enum import StrEnum
from itertools import takewhile
from typing import NamedTuple

from shoal.support.lazy_dataclasses import dataclass

CAPACITY = 1024
MAX_TEXT_LENGTH = 1000
REPEAT_MS = 15_000


class Kind(StrEnum):
    MEMBER = "member"
    ROLE = "role"
    EPOCH = "epoch"
    SLOTS = "slots"
    MIGRATION = "migration"
    STATE = "state"
    PFAIL = "pfail"
    FAIL = "fail"
    RECOVERED = "recovered"
    ELECTION = "election"
    NO_ELECTION = "no-election"
    VOTE = "vote"
    VOTE_REFUSED = "vote-refused"
    FAILOVER = "failover"
    BUS = "bus"
    REPLICATION = "replication"
    DISK = "disk"
    CLOCK = "clock"
    LAYOUT = "layout"


class Tag(StrEnum):
    """A stable name for a detail of an event, so that tools need not match on its text."""

    NO_SPACE = "no-space"
    WRONG_SECRET = "wrong-secret"
    TLS = "tls"
    LOGIN_REFUSED = "login-refused"
    SNAPSHOT = "snapshot"
    SET_BACK = "set-back"
    OUTDATED = "outdated"
    SERVES_EMPTY = "serves-empty"
    EVICTS = "evicts"
    CLAIMED = "claimed"
    DISCARDS = "discards"
    MAY_DISCARD = "may-discard"
    CANNOT_COMPARE = "cannot-compare"
    DISPLACED = "displaced"
    """Another node answers at a member's address. The text ends with that address, as IP:PORT."""


_ERROR_PHRASES = {
    Tag.NO_SPACE: ("No space left", "quota exceeded"),
    Tag.WRONG_SECRET: ("cluster-secret",),
    Tag.TLS: ("SSL", "TLS", "certificate"),
    Tag.LOGIN_REFUSED: ("NOAUTH", "WRONGPASS", "NOPERM", "Unable to AUTH"),
}


def error_tags(error: str) -> tuple[Tag, ...]:
    """Classify an error of the disk, a handshake or a peer. These reach the pure core only as text."""
    return tuple(tag for tag, phrases in _ERROR_PHRASES.items() if any(each in error for each in phrases))


OUTDATED = "its master went on without it for longer than allowed"
SERVES_EMPTY = "restarted without data, and has given up waiting for its replicas"

REPEATING = frozenset({Kind.SLOTS, Kind.NO_ELECTION, Kind.BUS, Kind.REPLICATION, Kind.DISK, Kind.LAYOUT})
"""These can occur many times per second. A repetition updates its entry, so that it displaces no other."""


class Note(NamedTuple):
    """Something that happened. `node` is the id of the node that it is about, and `slots` a slot set."""

    kind: Kind
    node: str
    text: str
    slots: int = 0
    tags: tuple[Tag, ...] = ()


@dataclass(slots=True)
class Entry:
    """A note in the ring. The id is fixed, and the cursor grows with each repetition. Times are monotonic."""

    note: Note
    id: int
    cursor: int
    first_ms: int
    last_ms: int


class History:
    def __init__(self) -> None:
        self._entries: dict[int, Entry] = {}
        """By id, in the order of their cursors."""
        self._repeating: dict[str, Entry] = {}
        """By text."""
        self._cursor = 0

    def add(self, note: Note, now_ms: int) -> None:
        """Append a note, or merge it into the entry of a recent repetition."""
        self._cursor += 1
        note = note._replace(text=note.text[:MAX_TEXT_LENGTH])
        entry = self._repeating.get(note.text)
        if entry is not None and now_ms - entry.last_ms < REPEAT_MS:
            del self._entries[entry.id]
            entry.note = note._replace(slots=note.slots | entry.note.slots)
            entry.cursor = self._cursor
            entry.last_ms = now_ms
        else:
            entry = Entry(note, self._cursor, self._cursor, now_ms, now_ms)
        self._entries[entry.id] = entry
        if note.kind in REPEATING:
            self._repeating[note.text] = entry
        if len(self._entries) > CAPACITY:
            oldest = self._entries.pop(next(iter(self._entries)))
            if self._repeating.get(oldest.note.text) is oldest:
                del self._repeating[oldest.note.text]

    def since(self, cursor: int) -> list[Entry]:
        """The entries that were added or repeated after `cursor`, in the order of their cursors."""
        return list(takewhile(lambda entry: entry.cursor > cursor, reversed(self._entries.values())))[::-1]

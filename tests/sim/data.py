"""A node's data: counters by slot, and the stream of changes they are the sum of.

A counter's value is not a number but a `Version` that knows which one it was raised from. So a checker can
tell a counter that goes on from one that began again and happens to be as great.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum

from shoal.cluster.events import SetSlot
from shoal.cluster.slots import key_slot


class Persistence(Enum):
    """What of the data survives a crash."""

    NONE = "none"
    """Nothing: the node comes back empty."""
    LOG = "log"
    """Every key, but not where in the stream they stand: an append-only file that is always synced."""
    SNAPSHOT = "snapshot"
    """Both, as with a snapshot taken at the very last moment."""


@dataclass(frozen=True, slots=True, eq=False)
class Version:
    """What a key holds after one INCR."""

    number: int
    before: Version | None = None

    def continues(self, earlier: Version) -> bool:
        """Whether this is `earlier`, or was raised from it."""
        version: Version | None = self
        while version is not None and version.number > earlier.number:
            version = version.before
        return version is earlier


@dataclass(frozen=True, slots=True)
class Write:
    """An entry of the stream: a key has this value now, None for a key that is gone."""

    key: bytes
    version: Version | None


Entry = Write | SetSlot
"""What travels in the stream: a change of the data, or of the slots that are open."""


@dataclass(slots=True, eq=False)
class Stream:
    """The changes under one replication ID, each one byte long.

    A promoted replica goes on with a stream of its own. `parent` is the one it followed, and `begins_at` the
    offset up to which the two are the same. See `node/replication/history.py`.
    """

    begins_at: int = 0
    parent: Stream | None = None
    entries: list[Entry] = field(default_factory=list)

    def between(self, start: int, end: int) -> Iterator[Entry]:
        """The entries from offset `start` to `end`."""
        if start < self.begins_at and self.parent is not None:
            yield from self.parent.between(start, min(end, self.begins_at))
        yield from self.entries[max(start - self.begins_at, 0) : max(end - self.begins_at, 0)]


class Data:
    """Keys, and the place in the stream up to which they have every change."""

    def __init__(self) -> None:
        self.slots: dict[int, dict[bytes, Version]] = {}
        self.stream = Stream()
        self.offset = 0
        self.saved = self.place
        """Where in which stream the last snapshot ends."""
        self.lineages = [object()]
        """Every lineage that this node has had, the current one last."""

    @property
    def lineage(self) -> object:
        """Identifies the original dataset that this one is, or is a copy of."""
        return self.lineages[-1]

    @property
    def place(self) -> tuple[Stream, int]:
        """Up to where these data have the changes of which stream."""
        return self.stream, self.offset

    # What the cluster machine asks (`Dataset`)

    def count_keys_in_slot(self, slot: int) -> int:
        return len(self.slots.get(slot, ()))

    def is_empty(self) -> bool:
        return not self.slots

    # Keys

    def get(self, key: bytes) -> Version | None:
        return self.slots.get(key_slot(key), {}).get(key)

    def holds(self, key: bytes) -> bool:
        return self.get(key) is not None

    def keys_in(self, slot: int) -> list[bytes]:
        return list(self.slots.get(slot, ()))

    def write(self, key: bytes, version: Version | None) -> None:
        """Change a key on a primary, where the stream is made."""
        self.apply(Write(key, version))
        self.append(Write(key, version))

    def append(self, entry: Entry) -> None:
        """Put an entry into the stream, for the replicas."""
        self.stream.entries.append(entry)
        self.offset += 1

    def apply(self, write: Write) -> None:
        slot = key_slot(write.key)
        if write.version is not None:
            self.slots.setdefault(slot, {})[write.key] = write.version
        elif slot in self.slots:
            self.slots[slot].pop(write.key, None)
            if not self.slots[slot]:
                del self.slots[slot]

    def clear(self) -> None:
        self.slots.clear()
        self.lineages.append(object())

    def picture(self) -> dict[int, dict[bytes, Version]]:
        """All keys as they are now."""
        return {slot: dict(keys) for slot, keys in self.slots.items()}

    # The past

    def begin_stream(self) -> None:
        """Go on under a replication ID of our own, the old one shared up to here."""
        self.stream = Stream(self.offset, self.stream)

    def restart(self, persistence: Persistence) -> None:
        """What is left when the process has ended and begins again."""
        if persistence is Persistence.NONE:
            self.slots = {}
        if persistence is Persistence.SNAPSHOT:
            self.stream, self.offset = self.saved
        else:
            self.stream, self.offset = Stream(), 0

    def count_from_one(self) -> None:
        """Before the first copy is made: an offset of 0 is that of a node without data."""
        if not self.offset:
            self.stream, self.offset = Stream(1), 1

    def can_feed(self, replica: Data) -> bool:
        """Whether a replica with these data can go on from what it has (PSYNC), without a copy of all."""
        if replica.stream is self.stream:
            return replica.offset <= self.offset
        return replica.stream is self.stream.parent and replica.offset <= self.stream.begins_at

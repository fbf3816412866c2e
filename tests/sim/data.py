"""A node's dataset: counters by slot, and the replication stream that produced them.

A counter's value is a `Version` that links to its predecessor. So a checker can distinguish a counter that
survived from one that was lost and reached the same number again.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum

from shoal.cluster.events import SetSlot
from shoal.cluster.slots import key_slot


class Persistence(Enum):
    """How much of the dataset survives a crash."""

    NONE = "none"
    """Nothing: the node comes back empty."""
    AOF = "aof"
    """Every key, but not the replication offset, as with `appendfsync always`."""
    SNAPSHOT = "snapshot"
    """The keys and the offset, as with a snapshot taken just before the crash."""


@dataclass(frozen=True, slots=True, eq=False)
class Version:
    """What a key holds after one INCR."""

    number: int
    before: Version | None = None

    def continues(self, earlier: Version) -> bool:
        """Whether this is `earlier` or descends from it."""
        version: Version | None = self
        while version is not None and version.number > earlier.number:
            version = version.before
        return version is earlier


@dataclass(frozen=True, slots=True)
class Write:
    """A key's new value, or None for a deletion."""

    key: bytes
    version: Version | None


Entry = Write | SetSlot
"""An entry of the replication stream: a change to a key or to an open slot."""


@dataclass(slots=True, eq=False)
class Stream:
    """The changes under one replication ID. Each counts as one byte.

    A promoted replica starts its own stream, which equals `parent` up to the offset `begins_at`. See
    `node/replication/history.py`.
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
    """The keys and their position in the replication stream."""

    def __init__(self) -> None:
        self.slots: dict[int, dict[bytes, Version]] = {}
        self.stream = Stream()
        self.offset = 0
        self.saved = self.position
        """The position of the last snapshot."""
        self.lineages = [object()]
        """Every lineage that this node has had, the current one last."""

    @property
    def lineage(self) -> object:
        """Identifies the original dataset that this one is, or is a copy of."""
        return self.lineages[-1]

    @property
    def position(self) -> tuple[Stream, int]:
        return self.stream, self.offset

    # The `Dataset` protocol of the cluster state machine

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
        """Change a key on a primary, and propagate the change."""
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

    def snapshot(self) -> dict[int, dict[bytes, Version]]:
        return {slot: dict(keys) for slot, keys in self.slots.items()}

    # Replication history

    def begin_stream(self) -> None:
        """Switch to a new replication ID. The old one stays valid up to this offset."""
        self.stream = Stream(self.offset, self.stream)

    def restart(self, persistence: Persistence) -> None:
        """Drop what does not survive a crash."""
        if persistence is Persistence.NONE:
            self.slots = {}
        if persistence is Persistence.SNAPSHOT:
            self.stream, self.offset = self.saved
        else:
            self.stream, self.offset = Stream(), 0

    def count_from_one(self) -> None:
        """Call before a full sync, because offset 0 means that a node has no data."""
        if not self.offset:
            self.stream, self.offset = Stream(1), 1

    def can_resync(self, replica: Data) -> bool:
        """Whether `replica` qualifies for a partial resync."""
        if replica.stream is self.stream:
            return replica.offset <= self.offset
        return replica.stream is self.stream.parent and replica.offset <= self.stream.begins_at

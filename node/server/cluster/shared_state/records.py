"""The records of shared names, and their order.

How it arises: any node takes a change, also while others are down or cut off.
Why it matters: a node that returns cannot tell a user that the others lack from one that they have deleted.
The rule: each name has one record, which stays after a deletion. Of two records, the one with the greater
counter wins. Between equal counters a deletion wins, and then the greater node id.
Why it ends: all nodes order records alike, and a node only ever replaces one by a greater one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import sha256
from typing import NamedTuple

import hiredis

from shoal.node.resp.writer import encode_command

Key = tuple[bytes, bytes]
"""A kind and a name."""
Value = tuple[bytes, ...]
_MOST_DESCRIBED = 20


def describe(keys: Sequence[Key]) -> str:
    """Format the first few keys for a log line."""
    texts = [f"{kind.decode('latin-1')} {name.decode('utf-8', 'replace')!r}" for kind, name in keys]
    more = len(texts) - _MOST_DESCRIBED
    return ", ".join(texts[:_MOST_DESCRIBED]) + (f" and {more} more" if more > 0 else "")


class Record(NamedTuple):
    """The versioned value of one user, library or directive: a last-writer-wins register."""

    kind: bytes
    name: bytes
    counter: int
    author: bytes
    """The id of the node that made the change."""
    cause: bytes
    """A digest of the command that made it."""
    value: Value
    """Empty if the name is deleted."""

    @property
    def key(self) -> Key:
        return self.kind, self.name

    @property
    def rank(self) -> tuple[int, bool, Record]:
        """The sort key that decides which of two records for a name wins."""
        return self.counter, not self.value, self

    def encode(self) -> bytes:
        return encode_command((*self.key, b"%d" % self.counter, self.author, self.cause, *self.value))


def decode(data: bytes) -> list[Record]:
    """Read a sequence of encoded records. Raises ValueError."""
    reader = hiredis.Reader()
    records = []
    reader.feed(data)
    try:
        while (words := reader.gets()) is not False:
            kind, name, counter, author, cause, *value = words
            records.append(Record(kind, name, int(counter), author, cause, tuple(value)))
        if b"".join(map(Record.encode, records)) == data:
            return records
    except (hiredis.ProtocolError, TypeError, ValueError):
        pass
    raise ValueError("invalid records")


class Entry(NamedTuple):
    record: Record
    encoded: bytes
    version: int
    """The version of the table that it came with."""


class Records:
    """The greatest known record of each name."""

    def __init__(self) -> None:
        self.entries: dict[Key, Entry] = {}
        self.counter = 0
        """The greatest in any record."""
        self.version = 0
        """Counts the changes of this table. It means nothing to another node."""
        self._digest = 0

    @property
    def digest(self) -> bytes:
        """A hash of all records that does not depend on their order."""
        return b"%x" % self._digest

    def get(self, key: Key) -> Record | None:
        return entry.record if (entry := self.entries.get(key)) else None

    def encode(self, keys: Iterable[Key] | None = None) -> Sequence[bytes]:
        return [self.entries[key].encoded for key in (self.entries if keys is None else keys)]

    def add(self, record: Record) -> bool:
        """Keep a record if it wins. Returns whether it does."""
        if (old := self.entries.get(record.key)) is not None:
            if record.rank <= old.record.rank:
                return False
            self._toggle(old.encoded)
        self.counter = max(self.counter, record.counter)
        self.version = self.version + 1
        new = self.entries[record.key] = Entry(record, record.encode(), self.version)
        self._toggle(new.encoded)
        return True

    def clear(self) -> None:
        self.entries = {}
        self.counter = 0
        self._digest = 0

    def _toggle(self, encoded: bytes) -> None:
        """Add a record to the XOR digest, or remove it."""
        self._digest ^= int.from_bytes(sha256(encoded).digest())

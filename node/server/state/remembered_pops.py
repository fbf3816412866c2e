"""The pops whose elements may not have reached their clients. See `writes/pop_log.py`.

With `at-least-once-pops`, the elements of such a pop are pushed back into their list if its client is lost.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from typing import NamedTuple

FIELD = b"shoal-pops"
"""The auxiliary field of a snapshot. It has the text of each pop, separated by spaces."""

_POP_BYTES = 256
_ELEMENT_BYTES = 48


class Pop(NamedTuple):
    number: int
    database: int
    key: bytes
    left: bool
    elements: tuple[bytes, ...]
    """In the order in which they were popped."""

    @property
    def text(self) -> bytes:
        """`7,0,R,KEY,ELEMENT,...`, with the key and the elements in base 64."""
        place = b"%d,%d,%b" % (self.number, self.database, b"L" if self.left else b"R")
        return b",".join([place, *map(b64encode, (self.key, *self.elements))])

    @property
    def memory_bytes(self) -> int:
        return _POP_BYTES + len(self.key) + sum(len(element) + _ELEMENT_BYTES for element in self.elements)

    @property
    def undo(self) -> tuple[bytes, ...]:
        """The command that puts the elements back."""
        return b"LPUSH" if self.left else b"RPUSH", self.key, *reversed(self.elements)


def parse_pop(text: bytes) -> Pop:
    """The inverse of `Pop.text`. Raises ValueError."""
    number, database, side, *encoded = text.split(b",")
    if not (number.isdigit() and database.isdigit() and side in (b"L", b"R") and len(encoded) > 1):
        raise ValueError("malformed pop")
    key, *elements = (b64decode(each, validate=True) for each in encoded)
    return Pop(int(number), int(database), key, side == b"L", tuple(elements))


class RememberedPops:
    """Part of the replicated state, like the keys."""

    def __init__(self) -> None:
        self.by_number: dict[int, Pop] = {}
        """Oldest first."""
        self.last_number = 0
        self.memory_bytes = 0

    def add(self, pop: Pop) -> None:
        self.discard(pop.number)
        self.by_number[pop.number] = pop
        self.last_number = max(self.last_number, pop.number)
        self.memory_bytes += pop.memory_bytes

    def discard(self, number: int) -> None:
        if (pop := self.by_number.pop(number, None)) is not None:
            self.memory_bytes -= pop.memory_bytes

    def in_database(self, index: int) -> list[Pop]:
        """Return the pops from one database, oldest first."""
        return [pop for pop in self.by_number.values() if pop.database == index]

    def snapshot_fields(self) -> dict[bytes, bytes]:
        return {FIELD: b" ".join(pop.text for pop in self.by_number.values())} if self.by_number else {}

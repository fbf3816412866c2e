"""The aggregations that wait for FT.CURSOR, and the memory that they share with those that run."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from shoal.plugin import Budget, Call, CommandError, Steps

MAX_CURSORS = 128
"""For each index."""
DEFAULT_COUNT = 1000
ALWAYS_GRANTED_BYTES = 2 << 20
"""What a query gets although others have taken all memory. It cannot open a cursor then."""

NO_MEMORY = "Aggregations and cursors need more memory than search-max-aggregate-memory or maxmemory allows"


class SharedMemory:
    """The bytes that all aggregations and cursors of a node hold, and their limit."""

    size = 0
    limit = 0
    """0 means none."""

    @property
    def is_used_up(self) -> bool:
        return 0 < self.limit < self.size


class QueryBudget(Budget):
    """The budget of one aggregation. The bytes that it holds also count toward the shared limit."""

    __slots__ = ("shared",)

    def __init__(self, shared: SharedMemory) -> None:
        super().__init__()
        self.shared = shared

    def hold(self, size: int) -> None:
        self.size += size
        self.shared.size += size
        if self.size > ALWAYS_GRANTED_BYTES and self.shared.is_used_up:
            raise CommandError(NO_MEMORY)

    def release(self, size: int) -> None:
        self.size -= size
        self.shared.size -= size


@dataclass
class Cursor:
    """A query that waits for FT.CURSOR. Dropping this object ends the query, which releases its memory."""

    index: bytes
    read: Callable[[Call, int, int], Steps]
    """Takes the cursor's id, and a new size for its pages or 0."""
    expiry_ms: int


class Cursors:
    def __init__(self) -> None:
        self.by_id: dict[int, Cursor] = {}
        """A cursor is not among them while it is being read."""
        self.memory = SharedMemory()
        """Only that of database 0 is used, because its limit is for the node."""

    def count_of(self, index: bytes) -> int:
        return sum(cursor.index == index for cursor in self.by_id.values())

    def check_room(self, index: bytes, count: int, memory: SharedMemory) -> None:
        """Raise an error unless an index may have `count` more cursors, and some memory is left."""
        if self.count_of(index) + count > MAX_CURSORS:
            raise CommandError("Too many cursors allocated for index")
        if memory.is_used_up:
            raise CommandError(NO_MEMORY)

    def new_id(self, rng: Random) -> int:
        while (id_ := rng.randrange(1, 1 << 48)) in self.by_id:  # small enough for JavaScript
            pass
        return id_

    def drop_all(self, index: bytes) -> None:
        self.by_id = {id_: cursor for id_, cursor in self.by_id.items() if cursor.index != index}

    def drop_idle(self, now_ms: int) -> None:
        self.by_id = {id_: cursor for id_, cursor in self.by_id.items() if cursor.expiry_ms > now_ms}

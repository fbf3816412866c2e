"""The rows that clients have not read yet, after FT.AGGREGATE WITHCURSOR."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from shoal.node.modules.search.aggregation.values import Row
from shoal.plugin import CommandError

MAX_CURSORS = 128
"""For each index."""
MAX_HELD_ROWS = 1_000_000
"""No further cursor is opened while the others hold more."""
MAX_IDLE_MS = 300_000
DEFAULT_COUNT = 1000


@dataclass
class Cursor:
    index: bytes
    rows: list[Row]
    """In reverse order, so that reading frees them."""
    total: int
    count: int
    idle_ms: int
    expiry_ms: int = 0


class Cursors:
    def __init__(self) -> None:
        self.by_id: dict[int, Cursor] = {}

    def count_of(self, index: bytes) -> int:
        return sum(cursor.index == index for cursor in self.by_id.values())

    def add(self, cursor: Cursor, rng: Random) -> int:
        held_rows = sum(len(each.rows) for each in self.by_id.values())
        if self.count_of(cursor.index) >= MAX_CURSORS or held_rows > MAX_HELD_ROWS:
            raise CommandError("Too many cursors allocated for index")
        while (id_ := rng.randrange(1, 1 << 48)) in self.by_id:  # small enough for JavaScript
            pass
        self.by_id[id_] = cursor
        return id_

    def drop_all(self, index: bytes) -> None:
        self.by_id = {id_: cursor for id_, cursor in self.by_id.items() if cursor.index != index}

    def drop_idle(self, now_ms: int) -> None:
        self.by_id = {id_: cursor for id_, cursor in self.by_id.items() if cursor.expiry_ms > now_ms}

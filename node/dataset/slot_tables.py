"""The keys of a database, in one table per hash slot.

Listing, counting, deleting or migrating a slot therefore takes time proportional to its size. The layout is
the same without cluster mode. Empty slots share one table, and a key count for every 128 slots lets iteration
skip empty ranges.

Only `Database` adds and removes keys, because it also maintains expiry and notifies observers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from random import Random

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.dataset.structures.table import Table, WideTable
from shoal.node.dataset.types.values import Value

GROUP_SHIFT = 7

TIMES_SHIFT = 5
TIMES_GROUPS = SLOT_COUNT >> TIMES_SHIFT
"""Each group of 32 slots shares one table of access times and one of expiries, which makes 512 of each.

A dict resizes all at once: 16 ms for 350,000 entries, growing linearly. With 512 tables and 20 million keys,
each holds 40,000 and resizes in 1 ms. More tables would waste memory on small datasets and miss the CPU cache
more often.
"""


class SlotTable(Table[Value]):
    """A slot's keys and values, with references to the tables of its group."""

    __slots__ = ("expires", "last_access")

    def __init__(self, last_access: dict[bytes, int], expires: Mapping[bytes, int]) -> None:
        super().__init__()
        self.last_access = last_access
        """The last access of each key in the group; see `Keyspace.set_lfu`."""
        self.expires = expires
        """The expiry of each key in the group that has one."""


class WideSlotTable(WideTable[Value], SlotTable):
    """A slot with many keys, for example under one hash tag."""

    __slots__ = ()


SlotTable.wide = WideSlotTable

NO_EXPIRIES: dict[bytes, int] = {}
"""Shared by all groups without expiries. Must stay empty."""

EMPTY_TABLE = SlotTable({}, NO_EXPIRIES)
"""Shared by all empty slots. Must stay empty."""


class SlotTables:
    """Keys and values by slot, as they are stored: some may have expired."""

    def __init__(self) -> None:
        self.clear_tables()

    def clear_tables(self) -> None:
        """Start over with empty tables. Snapshots in progress keep the old ones."""
        self.tables: list[SlotTable] = [EMPTY_TABLE] * SLOT_COUNT
        self.group_counts = [0] * (SLOT_COUNT >> GROUP_SHIFT)

    def __len__(self) -> int:
        return sum(self.group_counts)

    def stored(self, key: bytes) -> Value | None:
        """Return the key's value even if it is expired."""
        return self.tables[key_slot(key)].get(key)

    def among(self, slot: int, keys: Mapping[bytes, Value]) -> list[bytes]:
        """Which of these keys the slot holds, expired ones included."""
        table = self.tables[slot]
        return [key for key in keys if key in table]

    def next_slot(self, slot: int) -> int | None:
        """The first slot at or after `slot` that holds a key."""
        while slot < SLOT_COUNT:
            if self.group_counts[slot >> GROUP_SHIFT] == 0:
                slot = ((slot >> GROUP_SHIFT) + 1) << GROUP_SHIFT
            elif self.tables[slot]:
                return slot
            else:
                slot += 1
        return None

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor and about `count` keys. A cursor holds a slot and a position within it."""
        slot, inner = cursor & (SLOT_COUNT - 1), cursor >> 14
        found: list[bytes] = []
        while len(found) < count:
            occupied = self.next_slot(slot)
            if occupied is None:
                return 0, found
            inner, keys = self.tables[occupied].scan(inner if occupied == slot else 0, count - len(found))
            found += keys
            slot = occupied if inner else occupied + 1
        if self.next_slot(slot) is None:
            return 0, found
        return (inner << 14) | slot, found

    def keys(self) -> Iterator[bytes]:
        """Every key, expired ones included. The caller must not change the keyspace meanwhile."""
        for group, count in enumerate(self.group_counts):
            if count:
                for table in filter(None, self.tables[group << GROUP_SHIFT : (group + 1) << GROUP_SHIFT]):
                    yield from table

    def random_key(self, rng: Random) -> bytes | None:
        """A key drawn uniformly, expired ones included; None from an empty database."""
        size = len(self)
        if not size:
            return None
        place = rng.randrange(size)
        group = 0
        while place >= self.group_counts[group]:
            place -= self.group_counts[group]
            group += 1
        for slot in range(group << GROUP_SHIFT, (group + 1) << GROUP_SHIFT):
            if place < len(self.tables[slot]):
                return self.tables[slot].random_key(rng)
            place -= len(self.tables[slot])
        raise AssertionError("the group counts do not add up to the tables")

"""The memory count of a pure key store: by key, by slot and in total.

A value that is not `bytes` can change in place. So its last counted size is kept, in a dict for each group of
slots, and is subtracted at the next change.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Sequence
from itertools import compress

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.dataset.expiry.key_expiry import GROUP_SHIFT, ExpiryIndex
from shoal.node.dataset.structures.allocation import DICT_ITEM_BYTES, STRING_BYTES
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.structures.table import Table
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.values import Value

KEY_BYTES = STRING_BYTES + 2 * DICT_ITEM_BYTES
"""A key is in the table of its slot and in that of the last accesses."""
SIZE_BYTES = DICT_ITEM_BYTES + 32
"""The last count of a value that can change in place."""
EXPIRY_BYTES = DICT_ITEM_BYTES + 136
"""A time in a table and in a heap."""
SLOT_BYTES = 320
"""A table with its first key."""

_NO_SIZES = [0] * SLOT_COUNT
"""Shared by all stores until their first key."""


class KeySizes:
    """Counts the memory of a store's keys. The methods that change the count return the difference."""

    def __init__(self, expiries: ExpiryIndex) -> None:
        self._expiries = expiries
        self.total = 0
        self.expiring = 0
        """The part of `total` that the keys with an expiry take."""
        self.by_slot = _NO_SIZES
        self.by_group: defaultdict[int, dict[bytes, int]] = defaultdict(dict)
        """The last count of each value that is not a `bytes`."""

    def of_key(self, slot: int, key: bytes, value: Value, *, expires: bool) -> int:
        """Return the memory of a key and its value. A mutable value has the size of its last count."""
        if type(value) is bytes:
            size = STRING_BYTES + len(value)
        else:
            size = SIZE_BYTES + self.by_group[slot >> GROUP_SHIFT][key]
        return KEY_BYTES + len(key) + size + expires * EXPIRY_BYTES

    def change(self, slot: int, key: bytes, old: Value | None, new: Value | None) -> int:
        """Count a new value in place of an old one. None is a missing key."""
        added = 0 if old is None else -self.of_key(slot, key, old, expires=False)
        if new is not None and type(new) is not bytes:
            listed = len(key) if isinstance(new, ExpiringHash) else 0  # `ExpiringHashes` may have a copy
            self.by_group[slot >> GROUP_SHIFT][key] = value_bytes(new) + listed
        elif old is not None and type(old) is not bytes:
            self._forget(slot >> GROUP_SHIFT, key)
        if new is not None:
            added += self.of_key(slot, key, new, expires=False)
        if added and old is not None and self.expiring and key in self._expiries.group_table(slot):
            self.expiring += added
        return self._add(slot, added)

    def add_expiry(self, slot: int, key: bytes, value: Value, sign: int) -> int:
        """Count a key's new expiry, or with a sign of -1, its loss."""
        self.expiring += sign * self.of_key(slot, key, value, expires=True)
        return self._add(slot, sign * EXPIRY_BYTES)

    def _forget(self, group: int, key: bytes) -> None:
        del self.by_group[group][key]
        if not self.by_group[group]:
            del self.by_group[group]

    def _add(self, slot: int, added: int) -> int:
        """Add to the count of a slot and to the total. A slot with keys also counts `SLOT_BYTES`."""
        if self.by_slot is _NO_SIZES:
            self.by_slot = _NO_SIZES.copy()
        before = self.by_slot[slot]
        after = (before or SLOT_BYTES) + added
        if after == SLOT_BYTES:  # its last key is gone
            after = 0
        self.by_slot[slot] = after
        self.total += after - before
        return after - before

    def check(self, tables: Sequence[Table[Value]], expiries: Container[bytes]) -> None:
        """Raise InvariantError unless the sums are those of the keys."""
        sums: dict[int, int] = {}
        expiring = 0
        for slot in compress(range(SLOT_COUNT), tables if self.total else ()):
            sums[slot] = SLOT_BYTES
            for key, value in tables[slot].items():
                ensure(key_slot(key) == slot, "no key is in a slot that is not its own")
                sums[slot] += (size := self.of_key(slot, key, value, expires=key in expiries))
                expiring += size * (key in expiries)
        are_counted = all(self.by_slot[slot] == size for slot, size in sums.items())
        others_are_zero = self.by_slot.count(0) == SLOT_COUNT - len(sums)
        ensure(are_counted and others_are_zero, "the bytes of a slot's keys are counted")
        ensure(self.total == sum(sums.values()), "the bytes of all slots are counted")
        ensure(self.expiring == expiring, "and so are those of the keys with an expiry")

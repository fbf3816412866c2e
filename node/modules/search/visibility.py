"""Which documents of an index a query may find.

An index also lists keys that have expired, or that are in a slot for which this node does not answer. ACL
rules hide nothing: a client may use all keys of an index, or gets an error (`Catalog.find`).

`ids` are documents' numbers in the index, and a `Mask` has a boolean for each. `index.expiries` has the times
at which fields of hashes expire. Under `WHOLE`, it has a lower bound for a hash whose fields all have a TTL.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import numpy as np

from shoal.node.modules.search.index.expiries import WHOLE
from shoal.node.modules.search.index.parts import Ids, Mask
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.plugin import Budget, Call, Database, key_slot

_BATCH = 4096
_SLOT_BYTES = 2048


class Visibility:
    """Decides which documents of an index one client's query may find."""

    def __init__(self, call: Call, db: Database, index: SearchIndex, budget: Budget) -> None:
        self._call = call
        self._db = db
        self._index = index
        self._budget = budget
        # The bitmap of the slots to answer for, and the keys of migrating slots for which another shard has
        # answered. None sets no limit.
        _, slots, left_out = call.key_limits(index.definition.prefixes)
        self._left_out = frozenset(left_out)
        self._slots: Mask | None = None
        if slots is not None:
            bitmap = np.frombuffer(slots.to_bytes(_SLOT_BYTES, "little"), np.uint8)
            self._slots = np.unpackbits(bitmap, bitorder="little").view(np.bool_)
        self._is_left_out = self._by_id(left_out) if left_out else None
        has_limits = slots is not None or self._is_left_out is not None
        self.hides_some = has_limits or self._may_have_expired()
        """Whether `accept` can refuse a document before the query's first pause."""

    def _may_have_expired(self) -> bool:
        return WHOLE in self._index.expiries.counts or self._db.may_have_expired_keys()

    def covers(self, key: bytes) -> bool:
        """Whether this query answers for a key, which need not exist."""
        is_in_slots = self._slots is None or bool(self._slots[key_slot(key)])
        return is_in_slots and key not in self._left_out

    def shows(self, key: bytes) -> bool:
        """Return whether the query may find an indexed key: it has not expired, and is covered."""
        return self._is_alive(key) and self.covers(key)

    def accept(self, ids: Ids) -> Mask:
        """Return for each document whether the query may find it.

        The index must have had the documents when this object was made.
        """
        self._budget.spend(len(ids) // 64)
        mask = self.unexpired(ids)
        if self._slots is not None:
            mask &= self._slots[self._index.slots[ids]]
        if self._is_left_out is not None:
            mask &= ~self._is_left_out[ids]
        return mask

    def renew(self, call: Call) -> None:
        """Adopt the command that reads on from a cursor."""
        self._call = call

    def readable(self, ids: Ids) -> Mask | None:
        """Return which of the accepted documents may still be read after a pause. None stands for all."""
        return self.unexpired(ids) if self._may_have_expired() else None

    def unexpired(self, ids: Ids) -> Mask:
        """Return for each document whether it is still alive. A hash also ends with its last field."""
        mask = self._unexpired_keys(ids)
        if WHOLE in self._index.expiries.counts:
            doubtful = self._index.expiries.ended(WHOLE, ids, self._call.now_ms)
            mask[doubtful] &= self._each(self._has_live_field, ids[doubtful])
        return mask

    def _has_live_field(self, key: bytes) -> bool:
        """Return whether a hash, all of whose fields have a TTL, has one that has not expired."""
        value: Any = self._db.stored(key)
        self._budget.spend(len(value) // 16)
        return bool(max(value.expiries.at.values()) > self._call.now_ms)

    def _unexpired_keys(self, ids: Ids) -> Mask:
        """Return for each document whether its key has not expired.

        Look up the expired keys among the documents, or the reverse if that is less work.
        """
        expired = self._db.expired_keys(len(ids) // 2)  # None if there are more
        if expired is None:
            return self._each(self._is_alive, ids)
        self._budget.spend(len(expired))
        indexed = [key for key in expired if key in self._index.ids]
        return ~self._by_id(indexed)[ids] if indexed else np.ones(len(ids), np.bool_)

    def _is_alive(self, key: bytes) -> bool:
        expiry = self._db.expiry(key)  # `peek` would delete the key, and so change the index during the query
        return expiry is None or expiry > self._call.now_ms

    def _by_id(self, keys: Iterable[bytes]) -> Mask:
        """Return an array by id that is true for those of the keys that the index has."""
        mask = np.zeros(len(self._index.keys), np.bool_)
        mask[[id_ for id_ in map(self._index.ids.get, keys) if id_ is not None]] = True
        return mask

    def _each(self, test: Callable[[bytes], bool], ids: Ids) -> Mask:
        """Apply a test to the key of each document, in batches that are charged to the budget."""
        mask = np.empty(len(ids), np.bool_)
        keys = self._index.keys
        for start in range(0, len(ids), _BATCH):
            some = ids[start : start + _BATCH].tolist()
            self._budget.spend(len(some))
            mask[start : start + _BATCH] = list(map(test, map(keys.__getitem__, some)))
        return mask

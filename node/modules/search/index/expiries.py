"""When the indexed fields of hashes expire.

How it arises: an expired field stays in its hash, and so in the index, until the primary deletes it.
The rule: the index knows each such time, and a query treats the field as missing from then on.
Why not index the hash again: very many can expire together, and the next query would wait for all of them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import numpy as np

from shoal.node.modules.search.index.matrix import Vector
from shoal.node.modules.search.index.parts import Ids, Mask, grown
from shoal.node.modules.search.schema.definition import Field

WHOLE = None
"""In place of a field's name: a time before which the hash cannot lose its last field."""

_NEVER = (1 << 63) - 1
_TIME_BYTES = 8


class Expiries:
    """The expiry times of one index's fields: for each field that has had a TTL, an array by document id."""

    def __init__(self) -> None:
        self.counts: dict[bytes | None, int] = {}
        """By the field's name: in how many documents it has a TTL, if in any."""
        self._times: dict[bytes | None, Ids] = {}
        self._capacity = self.memory = 0

    def put(self, id_: int, fields: Iterable[Field], value: Any) -> None:
        """Record when each of a document's indexed fields expires, in place of the earlier times.

        `value` is None for a document that is gone or has no such TTLs.
        """
        times: dict[bytes | None, int] = {}
        if value is not None and (at := value.expiries.at):
            times = {field.name: at[field.path] for field in fields if field.path in at}
            # Every field of the hash has a TTL, so the whole document can expire.
            if len(at) == len(value):
                # A lower bound is enough: the last indexed field's time, or else the first of any field.
                times[WHOLE] = max(times.values(), default=value.expiries.next_ms())
        for name in {*times, *self.counts}:
            if name not in self._times:
                self._times[name] = np.full(self._capacity, _NEVER, np.int64)
            # 1 if the field gains a TTL, -1 if it loses one, and otherwise 0.
            added = (name in times) - (self._times[name].item(id_) != _NEVER)
            self._times[name][id_] = times.get(name, _NEVER)
            self.memory += added * _TIME_BYTES
            if count := self.counts.pop(name, 0) + added:
                self.counts[name] = count

    def grow(self, capacity: int) -> None:
        self._capacity = capacity
        self._times = {name: grown(times, capacity, _NEVER) for name, times in self._times.items()}

    def ended(self, name: bytes | None, ids: Ids, now_ms: int) -> Mask:
        """Return for each document whether this field has expired."""
        return self._times[name][ids] <= now_ms if name in self.counts else np.zeros(len(ids), np.bool_)

    def ended_between(self, ids: Ids, then_ms: int, now_ms: int) -> Mask:
        """Return for each document whether any of its fields has expired between the two times."""
        mask = np.zeros(len(ids), np.bool_)
        for name in self.counts:
            mask |= self.ended(name, ids, now_ms) != self.ended(name, ids, then_ms)
        return mask

    def live_numbers(self, name: bytes, ids: Ids, now_ms: int, numbers: Vector) -> Any:
        """Return the documents' numbers, with NaN where the field has expired."""
        return np.where(self.ended(name, ids, now_ms), np.nan, numbers) if name in self.counts else numbers

    def live_values(self, name: bytes, ids: Ids, now_ms: int, values: list[Any]) -> list[Any]:
        """Return the documents' values, with None where the field has expired."""
        if name not in self.counts:
            return values
        pairs = zip(values, self.ended(name, ids, now_ms).tolist(), strict=True)
        return [None if has_ended else value for value, has_ended in pairs]

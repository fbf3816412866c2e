"""Views that present a key store as tables, for the plug-in methods of `Database` that return one.

Older plug-ins expect dicts there. `steady_ms` is a time on the monotonic clock, and `NEW` is the initial
value of an LFU counter.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain
from math import inf
from typing import TypeVar

from shoal.cluster.slots import key_slot
from shoal.node.dataset.stored_keys import StoredKeys
from shoal.node.dataset.structures.lfu import NEW
from shoal.node.dataset.types.value_type import VALUE_TYPES, unregistered
from shoal.node.dataset.types.values import Value

T = TypeVar("T")


class _View(Mapping[bytes, T]):
    """The keys of some slots. Assignment works only for keys that exist."""

    def __init__(self, database: StoredKeys, slots: range) -> None:
        self._database = database
        self._slots = slots

    def __len__(self) -> int:
        return sum(map(self._database.count_in_slot, self._slots))

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(map(self._database.keys_in_slot, self._slots))


class ValueView(_View[Value]):
    """Maps keys to their values."""

    def __getitem__(self, key: bytes) -> Value:
        value = self._database.stored(key)
        if value is None or key_slot(key) not in self._slots:
            raise KeyError(key)
        return value

    def __setitem__(self, key: bytes, value: Value) -> None:
        if type(value) not in VALUE_TYPES:
            raise unregistered(value)
        self._database.store.replace(key, value)

    def put(self, key: bytes, value: Value) -> bool:
        """Replace the value of an existing key. Returns False, which means that the key is not new."""
        self[key] = value
        return False


class AccessView(_View[int]):
    """Maps keys to the `steady_ms` of their last access, or to `steady_ms << 8 | counter` under LFU."""

    def __getitem__(self, key: bytes) -> int:
        last_access = self._database.store.last_access(key)
        if last_access is None or key_slot(key) not in self._slots:
            raise KeyError(key)
        steady_ms, frequency = last_access
        return steady_ms if self._database.keyspace.lfu_settings is None else steady_ms << 8 | frequency

    def __setitem__(self, key: bytes, steady_ms: int) -> None:
        """Record an access at this time."""
        store = self._database.store
        settings = self._database.keyspace.lfu_settings
        before_ms, frequency = store.last_access(key) or (steady_ms, NEW)
        if settings is not None:  # under LFU, the counter decays for the idle time, and counts this access
            frequency = settings.increased(settings.decayed(frequency, steady_ms - before_ms))
        store.set_last_access(key, steady_ms, frequency)

    def restore(self, key: bytes, entry: int) -> None:
        """Write back an entry without counting an access."""
        if self._database.keyspace.lfu_settings is None:
            self[key] = entry
        else:
            self._database.store.set_last_access(key, *divmod(entry, 256))


class ExpiryView:
    """Counts the keys with an expiry and finds the earliest, as an `ExpiryIndex` does."""

    def __init__(self, database: StoredKeys) -> None:
        self._database = database

    @property
    def count(self) -> int:
        return self._database.store.expiry_count

    def next(self, until_ms: float = inf) -> tuple[int, bytes] | None:
        return self._database.store.next_expiry(until_ms)

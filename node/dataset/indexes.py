"""The indexes of one store: feeds them, fills them in steps, and counts their memory.

How it arises: a new index needs all existing keys, and reading them at once would stall the clients.
The rule: it gets every change from its first moment. Meanwhile a scan gives it the value that each key has
when the scan arrives there.
Why it is right: a key that changes reaches the index with that change. The scan finds every other key. The
scan belongs to the store, like the index, so SWAPDB moves it along and a flush ends it.

An index is a `KeyIndex` (`observers.py`): data derived from keys, such as a search index. Its *factory*
creates it and also serves as its name.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from shoal.node.dataset.observers import KeyIndex, failure_of
from shoal.node.dataset.subscriptions import IndexFactory, KeyFilter
from shoal.node.dataset.types.values import Value

KEYS_PER_SCAN = 64
MAX_UNFINISHED = 0.99
"""The most progress that an unfinished scan reports, because 1.0 means complete."""


class Account(Protocol):
    """The keyspace, which adds the memory of indexes to that of the keys."""

    data_bytes: int


class Store(Protocol):
    def __len__(self) -> int: ...
    def get(self, key: bytes, /) -> Value | None: ...
    def next_slot(self, slot: int, /) -> int | None: ...
    def scan_slot(self, slot: int, cursor: int, count: int, /) -> tuple[int, list[bytes]]: ...


class _Scan:
    """A position among the keys of a store, including the slots that a migration hides from clients."""

    def __init__(self, total: int) -> None:
        self._total = total
        """The number of keys when the scan began."""
        self._done = 0
        self._slot = 0
        self._cursor = 0
        self._keys: list[bytes] = []
        """The keys that were fetched from the store and not yet returned."""

    @property
    def progress(self) -> float:
        """The share of the keys that were returned. It is an estimate, because keys come and go."""
        return min(self._done / self._total, MAX_UNFINISHED)

    def next_key(self, store: Store) -> bytes | None:
        """Return the next key, or None at the end. The key may have been deleted since it was fetched."""
        while not self._keys:
            if (slot := store.next_slot(self._slot)) is None:
                return None
            cursor = self._cursor if slot == self._slot else 0
            self._cursor, self._keys = store.scan_slot(slot, cursor, KEYS_PER_SCAN)
            self._slot = slot if self._cursor else slot + 1
        self._done += 1
        return self._keys.pop()


class _Entry:
    """An index, the filter of the keys that it wants, and its memory when it was last counted."""

    __slots__ = ("counted_bytes", "index", "keys")

    def __init__(self, index: KeyIndex) -> None:
        self.index = index
        self.keys = KeyFilter(index.types, index.prefixes)
        self.counted_bytes = 0


class Indexes:
    """The indexes of one store, by their factories.

    An index that has never had a key counts as 0 bytes, so unused databases cost nothing.
    """

    def __init__(self, account: Account, factories: Iterable[IndexFactory]) -> None:
        self.account = account
        self.data_bytes = 0
        """The memory of all indexes. Each change of it is also added to the account."""
        self._entries = {factory: _Entry(factory()) for factory in factories}
        self.on_demand: list[IndexFactory] = []
        """The indexes that came with the first value of their type."""
        self.filling: dict[IndexFactory, _Scan] = {}
        """The indexes that still lack some of the older keys."""
        self.refresh()

    def refresh(self) -> None:
        """Rebuild the filters. Call this after the `types` or `prefixes` of an index have changed."""
        for entry in self._entries.values():
            entry.keys = KeyFilter(entry.index.types, entry.index.prefixes)
        self._list_entries()

    def _list_entries(self) -> None:
        """Derive from `_entries` the lookups that each write uses. An index without `types` gets no keys."""
        self.by_factory = {factory: entry.index for factory, entry in self._entries.items()}
        self._subscribed = tuple(entry for entry in self._entries.values() if entry.index.types != ())
        self.filters = tuple(entry.keys for entry in self._subscribed)
        indexes = [entry.index for entry in self._subscribed]
        self.ignored_events = frozenset(
            event
            for index in indexes
            if index.ignored_events
            and not any(other is not index and _share_values(index, other) for other in indexes)
            for event in index.ignored_events
        )
        """The events that concern no index: one ignores them, and no other takes values of its types."""

    # --- whole indexes -----------------------------------------------------------------------------

    def add(self, factory: IndexFactory) -> KeyIndex:
        """Create an index without keys, and return it. `begin_filling` gives it the existing ones."""
        index = factory()
        self._entries[factory] = _Entry(index)
        self._list_entries()
        return index

    def begin_filling(self, factory: IndexFactory, key_count: int) -> None:
        """Start a scan, or start it again. Call `fill_one` until it is complete."""
        if key_count:
            self.filling[factory] = _Scan(key_count)

    def drop(self, factory: IndexFactory) -> None:
        self.filling.pop(factory, None)
        self._count(-self._entries.pop(factory).counted_bytes)
        self._list_entries()

    def recount(self, factory: IndexFactory) -> None:
        """Bring the memory count of one index up to date."""
        entry = self._entries[factory]
        added = entry.index.memory_bytes() - entry.counted_bytes
        entry.counted_bytes += added
        self._count(added)

    def fill_one(self, store: Store, factory: IndexFactory | None = None) -> bool:
        """Give one key to this index, or to the oldest that needs one. Returns False once it is complete."""
        factory = next(iter(self.filling)) if factory is None else factory
        key = self.filling[factory].next_key(store)
        if key is None:
            del self.filling[factory]
            return False
        entry = self._entries[factory]
        if entry.keys.has_key(key) and entry.keys.has_value(value := store.get(key)):
            self._update(entry, key, value)
        return True

    # --- single keys -------------------------------------------------------------------------------

    def put(self, key: bytes, value: Value) -> None:
        """Report a key's current value."""
        for entry in self._subscribed:
            if entry.keys.has_value(value) and entry.keys.has_key(key):
                self._update(entry, key, value)

    def remove(self, key: bytes, old: Value | None, new: Value | None = None) -> None:
        """Report that a key loses its value. The indexes that also take the new one get a `put` later."""
        for entry in self._subscribed:
            keys = entry.keys
            if keys.has_value(old) and not keys.has_value(new) and keys.has_key(key):
                self._update(entry, key, None)

    def update(self, key: bytes, value: Value | None) -> None:
        """Report a key's current value or its absence, when its old value is unknown."""
        for entry in self._subscribed:
            if entry.keys.has_key(key):
                self._update(entry, key, value if entry.keys.has_value(value) else None)

    def _update(self, entry: _Entry, key: bytes, value: Value | None) -> None:
        """Put a key into one index, or remove it if `value` is None, and count the change in memory."""
        index = entry.index
        try:
            if value is None:
                index.remove(key)
            else:
                index.put(key, value)
            added = index.memory_bytes() - entry.counted_bytes
        except Exception as error:
            raise failure_of(index, error) from error
        if added:
            entry.counted_bytes += added
            self._count(added)

    def _count(self, added: int) -> None:
        self.data_bytes += added
        self.account.data_bytes += added


def _share_values(one: KeyIndex, other: KeyIndex) -> bool:
    """Whether some value could be in both indexes."""
    if one.types is None or other.types is None:
        return True
    return any(issubclass(a, b) or issubclass(b, a) for a in one.types for b in other.types)

# cython: annotation_typing=False
"""Finds the observers that a key concerns, and calls them. `indexes.py` does the same for indexes.

Import these classes from `subscriptions.py`, which selects the compiled ones.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Sequence
from functools import lru_cache

from shoal.node.dataset.observers import Change, KeyEvent, KeyObserver, ObservedDatabase, failure_of
from shoal.node.dataset.types.values import Value

_is_subclass = lru_cache(256)(issubclass)
"""The classes of modules are abstract base classes. For them, `issubclass` runs Python code on each write."""


class KeyFilter:
    """The keys of one subscription."""

    def __init__(
        self, types: tuple[type, ...] | None, prefixes: Collection[bytes], exact_keys: Container[bytes] = ()
    ) -> None:
        self._types = types if types is None else tuple(types)
        self._prefixes, self._exact_keys = frozenset(prefixes), exact_keys
        self._lengths = tuple(sorted(set(map(len, prefixes))))
        """A key needs one lookup for each length, however many prefixes there are."""

    def has_key(self, key: bytes) -> bool:
        for length in self._lengths:
            if not length or key[:length] in self._prefixes:
                return True
        return key in self._exact_keys

    def has_class(self, kind: type) -> bool:
        return self._types is None or _is_subclass(kind, self._types)

    def has_value(self, value: Value | None) -> bool:
        return value is not None and self.has_class(type(value))

    def has_event(self, database: ObservedDatabase, key: bytes) -> bool:
        """A key that is gone may have had any class."""
        if not self.has_key(key):
            return False
        return self._types is None or (value := database.stored(key)) is None or self.has_value(value)


class Observers:
    """The observers of a keyspace, in the order in which they are called."""

    def __init__(self) -> None:
        self._filters: dict[KeyObserver, KeyFilter] = {}
        self._refresh()

    def add(self, observer: KeyObserver, *, first: bool = False) -> None:
        """Subscribe an observer. Call this again after its attributes have changed."""
        keys = KeyFilter(observer.types, observer.prefixes, observer.exact_keys)
        if first:
            self._filters = {observer: keys} | self._filters
        self._filters[observer] = keys
        self._refresh()

    def discard(self, observer: KeyObserver) -> None:
        self._filters.pop(observer, None)
        self._refresh()

    def _refresh(self) -> None:
        self.of = [
            {observer: keys for observer, keys in self._filters.items() if change in observer.changes}
            for change in Change
        ]
        """For each `Change`, its observers."""
        of_writes = self.of[Change.WRITTEN] | self.of[Change.CREATED] | self.of[Change.FIELDS_WRITTEN]
        self.writes = tuple(of_writes.values())
        """The keys whose writes must be reported. Cached, like `misses`, because every command checks it."""
        self.bookkeeping = tuple(self.of[Change.BOOKKEEPING].values())
        self.misses = bool(self.of[Change.MISSED])

    def report(
        self,
        database: ObservedDatabase,
        key: bytes,
        change: Change,
        name: str | None = None,
        fields: Sequence[bytes] = (),
    ) -> None:
        for observer, keys in self.of[change].items():
            if keys.has_event(database, key):
                try:
                    observer.key_changed(KeyEvent(database, key, change, name, fields))
                except Exception as error:
                    raise failure_of(observer, error) from error

    def report_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        for observer in list(self._filters):
            try:
                observer.keys_replaced(databases, cause)
            except Exception as error:
                raise failure_of(observer, error) from error

# cython: annotation_typing=False
"""Finds the observers that a key concerns, and calls them. `indexes.py` does the same for indexes.

Import these classes from `subscriptions.py`, which selects the compiled ones.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Sequence

from shoal.node.dataset.observers import Change, KeyEvent, KeyObserver, ObservedDatabase, failure_of
from shoal.node.dataset.types.values import Value

_CHANGES = tuple(Change)
"""Iterating an enum runs Python code, and each MIGRATE adds and removes an observer."""


class KeyFilter:
    """Selects the keys of one observer or index: by prefix or exact name, and by the class of the value."""

    def __init__(
        self, types: tuple[type, ...] | None, prefixes: Collection[bytes], exact_keys: Container[bytes] = ()
    ) -> None:
        self._types = types if types is None else tuple(types)
        """None selects values of all classes."""
        self._prefixes = frozenset(prefixes)
        self._exact_keys = exact_keys
        self._lengths = tuple(sorted(set(map(len, prefixes))))
        """The lengths of the prefixes. A key needs one lookup for each, however many prefixes there are."""
        self._classes: dict[type, bool] = {}
        """Caches `has_class` for each type of value. For a module's class, `issubclass` runs Python code."""

    def has_key(self, key: bytes) -> bool:
        for length in self._lengths:
            if not length or key[:length] in self._prefixes:
                return True
        return key in self._exact_keys

    def has_class(self, kind: type) -> bool:
        if self._types is None:
            return True
        if (is_wanted := self._classes.get(kind)) is None:
            is_wanted = self._classes[kind] = issubclass(kind, self._types)
        return is_wanted

    def has_value(self, value: Value | None) -> bool:
        return value is not None and self.has_class(type(value))

    def has_event(self, database: ObservedDatabase, key: bytes) -> bool:
        """Whether an event on this key is selected. A key that is gone may have had any class, so it is."""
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
        """Group the filters by the kind of change."""
        self.of: list[dict[KeyObserver, KeyFilter]] = [{} for _ in _CHANGES]
        """For each `Change`, its observers."""
        for observer, keys in self._filters.items():
            for change in observer.changes:
                self.of[change][observer] = keys
        of_writes = self.of[Change.WRITTEN] | self.of[Change.CREATED] | self.of[Change.FIELDS_WRITTEN]
        self.writes = tuple(of_writes.values())
        """The keys whose writes must be reported. Cached, like `misses`, because every command checks it."""
        self.bookkeeping = tuple(self.of[Change.BOOKKEEPING].values())
        """The same for changes that WATCH ignores. Only the compiled handlers read it."""
        self.misses = bool(self.of[Change.MISSED])

    def report(
        self,
        database: ObservedDatabase,
        key: bytes,
        change: Change,
        name: str | None = None,
        fields: Sequence[bytes] = (),
    ) -> None:
        """Call each observer that wants this change to this key. `name` is that of the keyspace event."""
        for observer, keys in self.of[change].items():
            if keys.has_event(database, key):
                try:
                    observer.key_changed(KeyEvent(database, key, change, name, fields))
                except Exception as error:
                    raise failure_of(observer, error) from error

    def report_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        """Tell all observers that all keys of these databases have changed at once, as in a flush."""
        for observer in list(self._filters):
            try:
                observer.keys_replaced(databases, cause)
            except Exception as error:
                raise failure_of(observer, error) from error

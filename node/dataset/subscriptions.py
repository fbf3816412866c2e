"""Finds the observers that a key concerns, and calls them. `indexes.py` does the same for indexes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Sequence
from typing import NamedTuple

from shoal.node.dataset.observers import Change, KeyEvent, KeyIndex, KeyObserver, ObservedDatabase
from shoal.node.dataset.types.values import Value

IndexFactory = Callable[[], KeyIndex]
"""Creates an empty index, and identifies it. Usually this is its class."""


class ObserverError(Exception):
    """An observer, an index or a snapshot has raised an exception."""


class KeyFilter(NamedTuple):
    """The keys of one subscription. `commands/native/call.pyx` unpacks the fields and tests them itself."""

    types: tuple[type, ...] | None
    prefixes: frozenset[bytes]
    lengths: tuple[int, ...]
    """Those of the prefixes. A key needs one lookup for each length, however many prefixes there are."""
    exact_keys: Container[bytes]

    @classmethod
    def of(
        cls, types: tuple[type, ...] | None, prefixes: Collection[bytes], exact_keys: Container[bytes] = ()
    ) -> KeyFilter:
        lengths = tuple(sorted(set(map(len, prefixes))))
        return cls(types if types is None else tuple(types), frozenset(prefixes), lengths, exact_keys)

    def has_key(self, key: bytes) -> bool:
        for length in self.lengths:
            if key[:length] in self.prefixes:
                return True
        return key in self.exact_keys

    def has_value(self, value: Value | None) -> bool:
        return value is not None and (self.types is None or isinstance(value, self.types))

    def has_event(self, database: ObservedDatabase, key: bytes) -> bool:
        """A key that is gone may have had any class."""
        if not self.has_key(key):
            return False
        return self.types is None or (value := database.stored(key)) is None or self.has_value(value)


_EVERYTHING = KeyFilter.of(None, [b""])


class Observers:
    """The observers of a keyspace, in the order in which they are called."""

    def __init__(self) -> None:
        self._filters: dict[KeyObserver, KeyFilter] = {}
        self._refresh()

    def add(self, observer: KeyObserver, *, first: bool = False) -> None:
        """Subscribe an observer. Call this again after its attributes have changed."""
        keys = KeyFilter.of(observer.types, observer.prefixes, observer.exact_keys)
        if keys.types is None and b"" in keys.prefixes:
            keys = _EVERYTHING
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
        self.writes = tuple((self.of[Change.WRITTEN] | self.of[Change.CREATED]).values())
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
            if keys is _EVERYTHING or keys.has_event(database, key):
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


def failure_of(subscriber: object, error: Exception) -> Exception:
    if isinstance(error, MemoryError):
        return MemoryError()
    return ObserverError(f"{type(subscriber).__name__} has raised {error!r}")

"""Indexes and an observer that record each change, so that tests can compare them with the data."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.dataset.digest import contents_digest
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.observers import KeyEvent, KeyIndex, KeyObserver
from shoal.node.dataset.types.hashes import HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.values import Value


class Mirror(KeyIndex):
    def __init__(self) -> None:
        self.digests: dict[bytes, int] = {}

    def put(self, key, value) -> None:
        self.digests[key] = contents_digest(value)

    def remove(self, key) -> None:
        self.digests.pop(key, None)


class SomeContainers(Mirror):
    prefixes = (b"{b}h", b"{b}l2", b"{b}s")
    types = (HashValue, ListValue)


class Strings(Mirror):
    types = (bytes, bytearray)


class EventMirror(KeyObserver):
    """Follows the stream of events, and reads a database again only when all its keys were replaced."""

    prefixes = (b"{b}s", b"{b}h", b"{b}x", b"{b}z2", b"b")

    def __init__(self, keyspace: Keyspace) -> None:
        self.digests = [rebuilt(self, database) for database in keyspace.databases]
        self.seen: set[object] = set()

    def key_changed(self, event: KeyEvent) -> None:
        self.seen |= {event.change, event.name}
        digests, value = self.digests[event.database.index], event.database.stored(event.key)
        digests.pop(event.key, None)
        if value is not None:
            digests[event.key] = contents_digest(value)

    def keys_replaced(self, databases, cause: str) -> None:
        self.seen.add(cause)
        for database in databases:
            self.digests[database.index] = rebuilt(self, database)


def rebuilt(subscriber: KeyIndex | KeyObserver, database) -> dict[bytes, int]:
    return {key: contents_digest(value) for key, value in _followed_by(subscriber, database.items()).items()}


def _followed_by(
    subscriber: KeyIndex | KeyObserver, items: Iterable[tuple[bytes, Value]]
) -> dict[bytes, Value]:
    return {
        key: value
        for key, value in items
        if key.startswith(tuple(subscriber.prefixes)) and isinstance(value, subscriber.types or object)
    }


class Mirrors:
    """Subscribes all of the above to one keyspace."""

    def __init__(self, keyspace: Keyspace, indexes=(Mirror, SomeContainers, Strings)) -> None:
        self._keyspace, self._indexes = keyspace, indexes
        for index in indexes:
            keyspace.add_index(index)
        self.events = EventMirror(keyspace)
        keyspace.observers.add(self.events)

    def check(self) -> None:
        for database in self._keyspace.databases:
            items = list(database.items())
            digests = {key: contents_digest(value) for key, value in items}
            recorded = [(self.events, self.events.digests[database.index])]
            recorded += [(index, index.digests) for index in map(database.index_of, self._indexes)]
            for subscriber, found in recorded:
                expected = {key: digests[key] for key in _followed_by(subscriber, items)}
                assert found == expected, type(subscriber).__name__

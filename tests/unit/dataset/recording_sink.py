"""A snapshot sink that records what it receives."""

from collections.abc import Iterator

from shoal.node.dataset.eviction.last_access import AccessInfo
from shoal.node.dataset.types.hashes import HashValue, hash_of
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import Value
from tests.unit.samples import Plain, plain


class RecordingSink:
    """Records the keys that it receives, and fails on a duplicate."""

    def __init__(self) -> None:
        self.keys: Plain = {}

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo) -> int:
        assert (database, key) not in self.keys
        self.keys[database, key] = (plain(value), expiry_ms)
        return 1

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo
    ) -> Iterator[int]:
        if isinstance(value, Stream):
            before = plain(value)
            for _ in value.entries():
                yield 1
            assert plain(value) == before
            self.add(database, key, value, expiry_ms, access)
            return
        if isinstance(value, HashValue):
            items = list[bytes]()
            for pair in value.pairs():
                items += pair
                yield 1
            self.add(database, key, hash_of(items), expiry_ms, access)
            return
        assert isinstance(value, ListValue)
        copy = ListValue()
        for element in value:
            copy.push_right((element,))
            yield 1
        self.add(database, key, copy, expiry_ms, access)

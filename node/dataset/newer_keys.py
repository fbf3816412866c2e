"""Lists the keys that only Redis 8.8's format can store, because a snapshot declares its version first.

The database calls `put` and `remove` as keys change (`KeyIndex`). `has_keys` then tells a snapshot, without a
scan, whether it needs the newer RDB version.
"""

from __future__ import annotations

from typing import Any

from shoal.node.dataset.observers import KeyIndex
from shoal.node.dataset.types.value_type import VALUE_TYPES

_BYTES_PER_KEY = 80


class NewerKeys(KeyIndex):
    """The keys whose value `needs_redis_8_8`. Each type has a subclass that sets `types`."""

    def __init__(self) -> None:
        self._keys: set[bytes] = set()
        self._bytes = 0

    @classmethod
    def note(cls, value: Any, database: Any, key: bytes) -> None:
        """List a key if its value needs the newer format. The database gets this index on first use.

        Use this as `ValueType.stored`, and call it when a stored value begins to need the format.
        """
        if VALUE_TYPES[type(value)].needs_redis_8_8(value):
            database.use_index(cls).put(key, value)
            database.recount_index(cls)

    def put(self, key: bytes, value: Any) -> None:
        if not VALUE_TYPES[type(value)].needs_redis_8_8(value):
            self.remove(key)
        elif key not in self._keys:
            self._keys.add(key)
            self._bytes += _BYTES_PER_KEY + len(key)

    def remove(self, key: bytes) -> None:
        if key in self._keys:
            self._keys.remove(key)
            self._bytes -= _BYTES_PER_KEY + len(key)

    def memory_bytes(self) -> int:
        return self._bytes

    @property
    def has_keys(self) -> bool:
        return bool(self._keys)

"""Keeps the values that may lack their end out of a snapshot.

An atomic migration sends a value as a series of commands, and so does its target to its replicas and its AOF.
If the series is cut, nothing marks the key. But each command except the last is full, so a small value is
whole.
"""

from __future__ import annotations

from collections.abc import Iterator, Sized

from shoal.cluster.slots import key_slot
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import Sink
from shoal.node.dataset.storage.records import AccessInfo
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.values import Value, type_of
from shoal.node.persistence.codecs import BYTES_PER_COMMAND, ELEMENTS_PER_COMMAND, codec_of

SMALL_CONTAINER_BYTES = 8 * 1024
"""Well below the size at which any server ends a command that has few elements."""
_CONTAINERS = frozenset({b"list", b"set", b"zset", b"hash"})


def is_whole(key: bytes, value: Value) -> bool:
    """Whether a value cannot be just the beginning of a larger one."""
    name = type_of(value).name
    if name == b"string" and isinstance(value, Sized):
        return len(value) < BYTES_PER_COMMAND
    if name in _CONTAINERS and isinstance(value, Sized):
        return len(value) < ELEMENTS_PER_COMMAND and value_bytes(value) < SMALL_CONTAINER_BYTES
    return codec_of(value).commands(key, value) is None  # it travels in one RESTORE


class WholeValues:
    """A sink that passes keys on to another, except those of the slots `partial` that may not be whole."""

    def __init__(self, sink: Sink, keyspace: Keyspace, partial: int) -> None:
        self._sink = sink
        self._partial = [database.filed_under(partial) for database in keyspace.databases]
        self.left_out = 0

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo) -> int:
        if self._leave_out(database, key, value):
            return len(key)
        return self._sink.add(database, key, value, expiry_ms, access)

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo
    ) -> Iterator[int]:
        if self._leave_out(database, key, value):
            return iter(())
        return self._sink.add_in_pieces(database, key, value, expiry_ms, access)

    def _leave_out(self, database: int, key: bytes, value: Value) -> bool:
        may_be_partial = bool(self._partial[database] >> key_slot(key) & 1) and not is_whole(key, value)
        self.left_out += may_be_partial
        return may_be_partial

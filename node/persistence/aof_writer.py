"""Encodes keys as the commands that recreate them, for an AOF base without an RDB preamble."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice

from shoal.node.dataset.copies import PART_BYTES
from shoal.node.dataset.eviction.last_access import AccessInfo
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue, Value
from shoal.node.persistence.dump_payload import dump
from shoal.node.resp.floats import format_float
from shoal.node.resp.writer import encode_command

ELEMENTS_PER_COMMAND = 64
"""Loading a large container from a single command would stall the server."""

_NO_DATABASE = -1


class AofWriter:
    """Encodes keys as commands and buffers them until `take`. Used like `RdbWriter`."""

    def __init__(self, annotation: bytes = b"", *, pads_listpacks: bool = False) -> None:
        self._pads_listpacks = pads_listpacks
        self._parts = [annotation]
        self._database = _NO_DATABASE
        self.held_bytes = 0

    def function(self, code: bytes) -> None:
        """Write the source of one function library."""
        self._parts.append(encode_command((b"FUNCTION", b"LOAD", code)))

    def end(self) -> None:
        """Write nothing: an AOF has no trailer."""

    def take(self) -> bytes:
        """Return and clear the buffered output."""
        data = b"".join(self._parts)
        self.clear()
        return data

    def clear(self) -> None:
        self._parts, self.held_bytes = [], 0

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo) -> int:
        """Write a key and return its size in bytes. No command can restore `access`."""
        return sum(self.add_in_pieces(database, key, value, expiry_ms, access))

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo
    ) -> Iterator[int]:
        """Write a key, one command per step. Commands for other keys may come in between."""
        for argv in commands_for(key, value, expiry_ms, pads_listpacks=self._pads_listpacks):
            yield self._write(database, argv)

    def _write(self, database: int, argv: tuple[bytes, ...]) -> int:
        encoded = encode_command(argv)
        if database != self._database:
            self._database = database
            encoded = encode_command((b"SELECT", b"%d" % database)) + encoded
        self._parts.append(encoded)
        self.held_bytes += len(encoded) + PART_BYTES
        return len(encoded)


def commands_for(
    key: bytes, value: Value, expiry_ms: int | None, *, pads_listpacks: bool = False
) -> Iterator[tuple[bytes, ...]]:
    """Yield the commands that create a key that does not exist."""
    if isinstance(value, bytes | bytearray):
        yield b"SET", key, bytes(value)
    elif isinstance(value, ListValue):
        yield from _with_elements(b"RPUSH", key, iter(value), 1)
    elif isinstance(value, SetValue):
        yield from _with_elements(b"SADD", key, iter(value), 1)
    elif isinstance(value, HashValue):
        yield from _with_elements(b"HMSET", key, value.flattened(), 2)
        if isinstance(value, ExpiringHash):
            for field, at_ms in value.expiries.at.items():
                yield b"HPEXPIREAT", key, b"%d" % at_ms, b"FIELDS", b"1", field
    elif isinstance(value, SortedSet):
        pairs = ((format_float(score), member) for score, member in value)
        yield from _with_elements(b"ZADD", key, chain.from_iterable(pairs), 2)
    else:
        yield b"RESTORE", key, b"0", dump(value, pads_listpacks=pads_listpacks)
    if expiry_ms is not None:
        yield b"PEXPIREAT", key, b"%d" % expiry_ms


def restoring(key: bytes, value: Value, expiry_ms: int | None) -> Iterator[tuple[bytes, ...]]:
    """Yield the commands that create a key, replacing any existing value."""
    yield b"DEL", key
    yield from commands_for(key, value, expiry_ms)


def _with_elements(
    name: bytes, key: bytes, argv: Iterator[bytes], arguments_per_element: int
) -> Iterator[tuple[bytes, ...]]:
    """Repeat a command with batches of elements."""
    while batch := tuple(islice(argv, ELEMENTS_PER_COMMAND * arguments_per_element)):
        yield name, key, *batch

"""Encodes keys as the commands that recreate them, for an AOF base without an RDB preamble."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from shoal.node.dataset.copies import PART_BYTES
from shoal.node.dataset.eviction.last_access import AccessInfo
from shoal.node.dataset.types.module_values import OWN_DATA, Command, ModuleData
from shoal.node.dataset.types.values import Value
from shoal.node.persistence.codecs import codec_of
from shoal.node.persistence.dump_payload import dump
from shoal.node.resp.writer import encode_command

_NO_DATABASE = -1


class AofWriter:
    """Encodes keys as commands and buffers them until `take`. Used like `RdbWriter`."""

    def __init__(self, annotation: bytes = b"", *, pads_listpacks: bool = False) -> None:
        self._pads_listpacks = pads_listpacks
        self._parts = [annotation]
        """The buffered output. It begins with `annotation`, which is encoded already."""
        self._database = _NO_DATABASE
        self._after_keys: list[Command] = []
        """The commands of module data that must follow all keys. `end` writes them."""
        self.held_bytes = 0
        """The memory of the buffered output."""

    def function(self, code: bytes) -> None:
        """Write the source of one function library."""
        self._parts.append(encode_command((b"FUNCTION", b"LOAD", code)))

    def module_data(self, data: ModuleData) -> None:
        """Write a plug-in's data that belongs to no key."""
        for argv in data.commands():
            if data.follows_keys:
                self._after_keys.append(argv)
            else:
                self._write(0, argv)

    def own_data(self, database: int, data: ModuleData) -> None:
        """Write a plug-in's data that belongs to one database, and to no key, such as a search index.

        The prefix OWN_DATA tells the loader that a command is for the selected database's data.
        """
        for argv in data.commands():
            self._write(database, (OWN_DATA, *argv))

    def end(self) -> None:
        """Write the commands that must follow all keys."""
        for argv in self._after_keys:
            self._write(0, argv)

    def take(self) -> bytes:
        """Return and clear the buffered output."""
        data = b"".join(self._parts)
        self.clear()
        return data

    def clear(self) -> None:
        self._parts = []
        self.held_bytes = 0

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo) -> int:
        """Write a key and return its size in bytes. No command can restore `access`."""
        return sum(self.add_in_pieces(database, key, value, expiry_ms, access))

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo
    ) -> Iterator[int]:
        """Write a key, one command per step, yielding its size. Other keys' commands may come in between."""
        commands = commands_for(key, value, expiry_ms, pads_listpacks=self._pads_listpacks)
        return (self._write(database, argv) for argv in commands)

    def _write(self, database: int, argv: tuple[bytes, ...]) -> int:
        """Buffer a command, after a SELECT if the database changes. Returns the size of both."""
        encoded = encode_command(argv)
        if database != self._database:
            self._database = database
            encoded = encode_command((b"SELECT", b"%d" % database)) + encoded
        self._parts.append(encoded)
        self.held_bytes += len(encoded) + PART_BYTES  # with the overhead of a `bytes` in a list
        return len(encoded)


def commands_for(
    key: bytes, value: Value, expiry_ms: int | None, *, pads_listpacks: bool = False
) -> Iterator[Command]:
    """Return the commands that create a key that does not exist.

    A type without such commands gets a RESTORE. `pads_listpacks` gives a stream in its payload the form that
    Redis up to 8.2 and Valkey 8 read (see `dataset/structures/listpack.py`).
    """
    commands = codec_of(value).commands(key, value)
    if commands is None:
        commands = iter([(b"RESTORE", key, b"0", dump(value, pads_listpacks=pads_listpacks))])
    return with_expiry(commands, key, expiry_ms)


def with_expiry(commands: Iterator[Command], key: bytes, expiry_ms: int | None) -> Iterator[Command]:
    """Follow `commands` with a PEXPIREAT if the key has an expiry."""
    return commands if expiry_ms is None else chain(commands, [(b"PEXPIREAT", key, b"%d" % expiry_ms)])


def restoring(key: bytes, value: Value, expiry_ms: int | None) -> Iterator[tuple[bytes, ...]]:
    """Yield the commands that create a key, replacing any existing value."""
    yield b"DEL", key
    yield from commands_for(key, value, expiry_ms)

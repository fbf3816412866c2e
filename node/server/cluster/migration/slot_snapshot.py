"""Encodes a snapshot of some slots as messages for the target.

Small values go to a Shoal node in RDB format, which is fastest. A large value becomes a series of commands,
so that neither the target nor its replicas have to handle it in one turn. Valkey accepts only commands.
A large value of a plug-in's type that has no such commands goes in RDB format too, in pieces.
A whole database's definitions precede its keys, so that the target's indexes are complete when the keys are.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from shoal.cluster.slot_sets import slots_of
from shoal.node.dataset.copies import PART_BYTES
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.dataset.storage.records import NO_ACCESS_INFO, AccessInfo
from shoal.node.dataset.types.module_values import OWN_DATA, Command
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.values import Value, copy_value, effort_of
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.aof_writer import commands_for, with_expiry
from shoal.node.persistence.codecs import ELEMENTS_PER_COMMAND, codec_of
from shoal.node.persistence.rdb_format import RDB_VERSION_OF_EXPIRING_FIELDS
from shoal.node.persistence.rdb_writer import RdbWriter
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migration import protocol

STEP_BYTES = 60 * 1024
"""The target reads this much in one turn."""
STRING_STEPS = 3 if IS_COMPILED else 1
"""Steps per message while there are only short strings. They load so fast that its overhead matters."""
MAX_MESSAGE_BYTES = 4 * STEP_BYTES
"""After a stall, many keys have been written early. The target makes room only between messages."""
LARGE_BYTES = 1024 * 1024


class SlotSnapshot:
    """The keys of some slots as they were when this object was created. Call `close` in the end."""

    def __init__(self, keyspace: Keyspace, slots: int, *, as_rdb: bool) -> None:
        self._commands = _CommandSink()
        self._rdb = _RdbSink(self._commands) if as_rdb else None
        for database in keyspace.moving_with(slots)[1:]:
            for data in database.own_data():
                self._commands.add_own_data(database.index, data.commands())
        self._definitions = self._commands.take()
        self._iterator = SnapshotIterator(keyspace, self._rdb or self._commands, slots_of(slots))
        self.total_keys = self._iterator.total

    @property
    def held_bytes(self) -> int:
        as_rdb = 0 if self._rdb is None else self._rdb.held_bytes
        return as_rdb + self._commands.held_bytes + self._iterator.held_bytes

    @property
    def done(self) -> bool:
        return self._iterator.done and not (self._commands.postponed or self._definitions)

    @property
    def keys_written(self) -> int:
        return self._iterator.keys_written

    @property
    def is_in_large_container(self) -> bool:
        return self._commands.container_bytes > LARGE_BYTES

    def step(self, budget: int = 0) -> bytes:
        """Return about `budget` bytes, or those of a usual step, plus the keys that were written early."""
        commands = b""
        for _ in range(1 if budget else STRING_STEPS):
            self._write(budget or STEP_BYTES)
            commands = self._commands.take()
            if self.done or commands or self._rdb is None or self._rdb.has_other_values:
                break
        data = b"" if self._rdb is None else self._rdb.take()
        parts = (data[start : start + MAX_MESSAGE_BYTES] for start in range(0, len(data), MAX_MESSAGE_BYTES))
        first, self._definitions = self._definitions, b""
        return b"".join([first, *(protocol.message(protocol.RDB, part) for part in parts), commands])

    def _write(self, budget: int) -> None:
        if self._rdb is not None:
            self._rdb.has_other_values = False
        if not self._commands.postponed and self._iterator.step(budget) and self._rdb is not None:
            self._rdb.end()
        if self._commands.postponed:
            self._commands.write_postponed(budget)

    def close(self) -> None:
        self._iterator.stop()


class _CommandSink:
    """Writes keys as the commands that create them."""

    def __init__(self) -> None:
        self._parts: list[bytes] = []
        self._selection = protocol.Selection()
        self.postponed: deque[tuple[int, Iterator[Command], int]] = deque()
        """The database, remaining commands and size of each value that has few elements but many bytes."""
        self._part_bytes = 0
        self.container_bytes = 0
        """How much has been written of the container that is being written in pieces."""

    @property
    def held_bytes(self) -> int:
        return self._part_bytes + sum(size for _, _, size in self.postponed)

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo) -> int:
        if not _is_bulky(value):
            return sum(self._write(database, argv) for argv in commands_for(key, value, expiry_ms))
        size, value = value_bytes(value), copy_value(value)
        commands = _pieces(key, value, expiry_ms) or commands_for(key, value, expiry_ms)
        self.postponed.append((database, commands, size))
        return LARGE_BYTES

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo
    ) -> Iterator[int]:
        commands = _pieces(key, value, expiry_ms) or commands_for(key, value, expiry_ms)
        return self.write_in_pieces(database, commands)

    def add_own_data(self, database: int, commands: Iterator[Command]) -> None:
        for argv in commands:
            self._write(database, (OWN_DATA, *argv))

    def write_in_pieces(self, database: int, commands: Iterator[Command]) -> Iterator[int]:
        for argv in commands:
            size = self._write(database, argv)
            self.container_bytes += size
            yield size
        self.container_bytes = 0

    def write_postponed(self, budget: int) -> None:
        database, commands, _ = self.postponed[0]
        for argv in commands:
            budget -= self._write(database, argv)
            if budget <= 0:
                return
        self.postponed.popleft()

    def _write(self, database: int, argv: Command) -> int:
        self._parts.append(self._selection.change_to(database) + encode_command(argv))
        self._part_bytes += len(self._parts[-1]) + PART_BYTES
        return len(self._parts[-1])

    def take(self) -> bytes:
        """The commands end in database 0, as they began."""
        parts, self._parts, self._part_bytes = self._parts, [], 0
        return b"".join([*parts, self._selection.change_to(0)])


class _RdbSink(RdbWriter):
    """Writes small values in RDB format, and passes the others on."""

    def __init__(self, commands: _CommandSink) -> None:
        super().__init__(checksum=False)
        self._commands = commands
        self.has_other_values = False
        """Whether the step has more than short strings, which come through `add_batch`."""
        self.header({}, RDB_VERSION_OF_EXPIRING_FIELDS)

    def add(
        self,
        database: int,
        key: bytes,
        value: Value,
        expiry_ms: int | None,
        access: AccessInfo = NO_ACCESS_INFO,
    ) -> int:
        self.has_other_values = True
        if _is_bulky(value):
            return self._commands.add(database, key, value, expiry_ms, access)
        return super().add(database, key, value, expiry_ms, access)

    def add_in_pieces(
        self,
        database: int,
        key: bytes,
        value: Value,
        expiry_ms: int | None,
        access: AccessInfo = NO_ACCESS_INFO,
    ) -> Iterator[int]:
        commands = _pieces(key, value, expiry_ms)
        if commands is None:
            return map(self._note_piece, super().add_in_pieces(database, key, value, expiry_ms, access))
        return self._commands.write_in_pieces(database, commands)

    def _note_piece(self, size: int) -> int:
        self.has_other_values = True
        return size


def _is_bulky(value: Value) -> bool:
    if isinstance(value, (bytes, bytearray)):
        return len(value) > LARGE_BYTES
    return effort_of(value) > ELEMENTS_PER_COMMAND and value_bytes(value) > LARGE_BYTES


def _pieces(key: bytes, value: Value, expiry_ms: int | None) -> Iterator[Command] | None:
    """Return short commands that create the key, or None if its type has only RESTORE."""
    codec = codec_of(value)
    commands = (codec.short_commands or codec.commands)(key, value)
    return None if commands is None else with_expiry(commands, key, expiry_ms)

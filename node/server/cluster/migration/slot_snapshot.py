"""Encodes a snapshot of some slots as messages for the target.

Small values go to a Shoal node in RDB format, which is fastest. A large value becomes a series of commands,
so that neither the target nor its replicas have to handle it all at once. Valkey accepts only commands.
A large value of a plug-in's type that has no such commands goes in RDB format too, in pieces.
A database above 0 moves as a whole. Its module data outside keys (`own_data`), such as index definitions,
precedes its keys, so that the target's indexes are complete when the keys are.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.cluster.slot_sets import slots_of
from shoal.node.dataset.copies import PART_BYTES
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.dataset.storage.records import NO_ACCESS_INFO, AccessInfo
from shoal.node.dataset.types.module_values import OWN_DATA, Command
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.values import Value
from shoal.node.persistence.command_chunks import encode_key, encode_key_in_chunks
from shoal.node.persistence.rdb_format import RDB_VERSION_OF_EXPIRING_FIELDS
from shoal.node.persistence.rdb_writer import RdbWriter
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migration import protocol

STEP_BYTES = 60 * 1024
"""The target reads this much in one turn of its event loop."""
MAX_MESSAGE_BYTES = 4 * STEP_BYTES
"""After a stall, many keys have been written early. The target makes room only between messages."""
LARGE_BYTES = 1024 * 1024


class SlotSnapshot:
    """The keys of some slots as they were when this object was created. Call `close` in the end.

    `slots` is a bit set. Without `as_rdb`, as for Valkey, everything is encoded as commands.
    """

    def __init__(self, keyspace: Keyspace, slots: int, *, as_rdb: bool) -> None:
        self._commands = _CommandSink()
        self._rdb = _RdbSink(self._commands) if as_rdb else None
        for database in keyspace.moving_with(slots)[1:]:  # all but database 0
            for data in database.own_data():
                self._commands.add_own_data(database.index, data.commands())
        self._definitions = self._commands.take()
        self._iterator = _SlotIterator(keyspace, self._rdb or self._commands, slots_of(slots))
        self.total_keys = self._iterator.total

    @property
    def held_bytes(self) -> int:
        """The memory of the output that `step` has yet to return, and of the values kept for the snapshot."""
        as_rdb = 0 if self._rdb is None else self._rdb.held_bytes
        return as_rdb + self._commands.held_bytes + self._iterator.held_bytes

    @property
    def done(self) -> bool:
        return self._iterator.done and not self._definitions

    @property
    def keys_written(self) -> int:
        return self._iterator.keys_written

    @property
    def is_in_large_value(self) -> bool:
        return self._iterator.is_in_large_value

    def step(self, budget: int = STEP_BYTES) -> bytes:
        """Return about `budget` bytes, plus the keys that were encoded early because they were to change."""
        if self._iterator.step(budget) and self._rdb is not None:
            self._rdb.end()
        commands = self._commands.take()
        data = b"" if self._rdb is None else self._rdb.take()
        parts = (data[start : start + MAX_MESSAGE_BYTES] for start in range(0, len(data), MAX_MESSAGE_BYTES))
        first = self._definitions
        self._definitions = b""
        return first + b"".join(protocol.message(protocol.RDB, part) for part in parts) + commands

    def close(self) -> None:
        self._iterator.stop()


class _SlotIterator(SnapshotIterator):
    """Also writes a value in pieces if it has few elements but many bytes."""

    def _is_large(self, value: Value) -> bool:
        return value_bytes(value) > LARGE_BYTES or super()._is_large(value)


class _CommandSink:
    """Writes keys as the commands that create them. It returns or yields the size of each write in bytes."""

    def __init__(self) -> None:
        self._parts: list[bytes] = []
        self._selection = protocol.Selection()
        self.held_bytes = 0

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo) -> int:
        return self._write(database, encode_key(key, value, expiry_ms))

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo
    ) -> Iterator[int]:
        chunks = encode_key_in_chunks(key, value, expiry_ms) or [encode_key(key, value, expiry_ms)]
        return self.write_chunks(database, chunks)

    def add_own_data(self, database: int, commands: Iterator[Command]) -> None:
        """Write the commands that recreate a database's module data, each wrapped in OWN-DATA."""
        for argv in commands:
            self._write(database, encode_command((OWN_DATA, *argv)))

    def write_chunks(self, database: int, chunks: Iterable[bytes]) -> Iterator[int]:
        return (self._write(database, chunk) for chunk in chunks)

    def _write(self, database: int, commands: bytes) -> int:
        """Buffer commands for a database, after a SELECT if needed. Return their size in bytes."""
        self._parts.append(self._selection.change_to(database) + commands)
        self.held_bytes += len(self._parts[-1]) + PART_BYTES
        return len(self._parts[-1])

    def take(self) -> bytes:
        """Return and clear the commands. They end in database 0, as they began."""
        commands = b"".join(self._parts) + self._selection.change_to(0)
        self._parts.clear()
        self.held_bytes = 0
        return commands


class _RdbSink(RdbWriter):
    """Writes small values in RDB format, and passes the others on."""

    def __init__(self, commands: _CommandSink) -> None:
        super().__init__(checksum=False)
        self._commands = commands
        self.header({}, RDB_VERSION_OF_EXPIRING_FIELDS)

    def add_in_pieces(
        self,
        database: int,
        key: bytes,
        value: Value,
        expiry_ms: int | None,
        access: AccessInfo = NO_ACCESS_INFO,
    ) -> Iterator[int]:
        """Write a large value as commands if its type has them, or else as RDB. Yields each piece's size."""
        chunks = encode_key_in_chunks(key, value, expiry_ms)
        if chunks is None:
            return super().add_in_pieces(database, key, value, expiry_ms, access)
        return self._commands.write_chunks(database, chunks)

"""Stores what the source of a migration sends, and propagates it as ordinary commands."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.node.persistence.aof_writer import commands_for, with_expiry
from shoal.node.persistence.codecs import codec_of
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.rdb_primitives import seal_parts
from shoal.node.persistence.rdb_reader import EntryBatch, RdbEntry
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.resp.writer import encode_commands
from shoal.node.server.cluster.migration.job import MigrationError
from shoal.node.server.replay import Replay
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.propagation import Propagation

_IGNORED = frozenset({"MULTI", "EXEC", "PING"})
"""No client can see half of a transaction, because the keys are hidden."""


class SlotLoader:
    """Writes to the hidden slots of one import. Its methods raise MigrationError."""

    def __init__(
        self,
        context: ServerContext,
        table: CommandTable,
        replay: Replay,
        propagation: Propagation,
        slots: int,
    ) -> None:
        self._keyspace, self._table, self._propagation = context.keyspace, table, propagation
        self._context, self._replay, self._slots = context, replay, slots
        self._session = replay.new_session(0, "", lambda reply: None)
        self._session.is_replay = False  # these writes are not in the replication stream yet
        self._session.in_exec = True  # they must not block
        self._rdb = RdbLoader(context.keyspace, keep_expired=True, verify_checksum=False)

    @property
    def is_from_shoal(self) -> bool:
        return bool(self._rdb.reader.version)

    def load(self, part: bytes) -> int:
        """Load the next part of the snapshot, and return its number of keys."""
        before, reader = self._rdb.loaded, self._rdb.reader
        reader.keeps_encodings = self._propagation.is_wanted
        try:
            events = [each for each in reader.feed(part) if isinstance(each, RdbEntry | EntryBatch)]
            self._rdb.apply(events)
        except RdbError as error:
            raise MigrationError(f"The snapshot cannot be loaded: {error}") from None
        self._keyspace.changes += self._rdb.loaded - before
        if events and self._propagation.is_wanted:
            commands = list(_commands(events, reader.encodings))
            self._propagation.send_encoded(0, encode_commands(commands), [self._session])
        reader.encodings.clear()
        return self._rdb.loaded - before

    def end_snapshot(self) -> None:
        if self.is_from_shoal and not self._rdb.reader.finished:
            raise MigrationError("The snapshot ends too early")

    def apply(self, argv: Arguments) -> None:
        """Run a write command."""
        try:
            entry, argv = self._table.find_replayed(argv)
            if entry.spec.name in _IGNORED or (entry.spec.name == "SELECT" and argv[1] == b"0"):
                return
            if (
                not entry.changes_data
                or entry.spec.name == "MIGRATE"
                or not self._slots >> entry.slot(argv) & 1
            ):
                raise CommandError("it is not a write to the migrating slots of database 0")
            self._replay.apply_imported(self._session, entry, argv)
        except MemoryError as error:
            self._context.stop("an import", error)
        except Exception as error:
            name = argv[0][:64].decode("utf-8", "replace")
            raise MigrationError(f"Failed to process {name!r} during slot migration: {error}") from None


def _commands(
    events: Iterable[RdbEntry | EntryBatch], encodings: dict[bytes, list[bytes]]
) -> Iterator[tuple[bytes, ...]]:
    """A value that needs RESTORE goes on as it came. Encoding it again could take seconds, in one step."""
    for event in events:
        for _, key, value, expiry_ms, _, _ in (event,) if isinstance(event, RdbEntry) else event.entries():
            if key in encodings and codec_of(value).commands(key, value) is None:
                restore = b"RESTORE", key, b"0", seal_parts(encodings.pop(key))
                yield from with_expiry(iter([restore]), key, expiry_ms)
            else:
                yield from commands_for(key, value, expiry_ms)

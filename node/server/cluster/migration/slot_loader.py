"""Stores what the source of a migration sends, and propagates it as ordinary commands.

The keys are hidden from clients until this node owns their slots. With `cluster-whole-databases`, a database
above 0 arrives whole, along with the home slot that routes all its keys.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby

from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.dataset.database import Database
from shoal.node.dataset.types.module_values import DELETE_OWN_DATA, OWN_DATA
from shoal.node.persistence.aof_writer import with_expiry
from shoal.node.persistence.codecs import codec_of
from shoal.node.persistence.command_chunks import encode_key
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.rdb_primitives import seal_parts
from shoal.node.persistence.rdb_reader import EntryBatch, RdbEntry
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.resp.writer import encode_commands
from shoal.node.server.cluster.doubt_log import DoubtLog
from shoal.node.server.cluster.migration.job import MigrationError
from shoal.node.server.replay import Replay
from shoal.node.server.state.command_entry import CommandEntry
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
        doubt_log: DoubtLog,
        slots: int,
    ) -> None:
        self._keyspace = context.keyspace
        self._table = table
        self._propagation = propagation
        self._context = context
        self._replay = replay
        self._doubt_log = doubt_log
        self._slots = slots
        self.session = replay.new_session(0, "", lambda reply: None)
        self.session.is_replay = False  # these writes are not in the replication stream yet
        self.session.in_exec = True  # they must not block
        self._rdb = RdbLoader(context.keyspace, keep_expired=True, verify_checksum=False)
        self.databases = {0}
        """The databases that the source may write to. Valkey's above 0 are not whole, so they cannot move."""

    @property
    def is_from_shoal(self) -> bool:
        """Whether an RDB header has arrived. Valkey sends only commands."""
        return bool(self._rdb.reader.version)

    def begin(self, databases: Iterable[Database]) -> None:
        """Allow writes to these databases, and delete their stale module metadata.

        It may be left from a time when this node owned a database, and lost it by force.
        """
        for database in databases:
            self.databases.add(database.index)
            delete_own_data(database, self._propagation)

    def inherit_doubts(self, text: bytes) -> None:
        """Adopt the source's keys in doubt."""
        try:
            self._doubt_log.inherit(text)
        except ValueError:
            raise MigrationError("The list of keys in doubt is malformed") from None

    def load(self, part: bytes) -> int:
        """Load the next part of the snapshot, and return its number of keys."""
        before = self._rdb.loaded
        reader = self._rdb.reader
        # `_encode_event` may pass a value on in the encoding in which it came.
        reader.keeps_encodings = self._propagation.is_wanted
        try:
            events = [each for each in reader.feed(part) if isinstance(each, RdbEntry | EntryBatch)]
            if strays := {event.database for event in events} - self.databases:
                raise RdbError(f"database {min(strays)} does not move with these slots")
            self._rdb.apply(events)
        except RdbError as error:
            raise MigrationError(f"The snapshot cannot be loaded: {error}") from None
        self._keyspace.changes += self._rdb.loaded - before  # they count as unsaved changes
        if self._propagation.is_wanted:
            for database, run in groupby(events, lambda event: event.database):
                commands = b"".join(_encode_event(event, reader.encodings) for event in run)
                self._propagation.send_encoded(database, commands, [self.session])
        reader.encodings.clear()
        return self._rdb.loaded - before

    def end_snapshot(self) -> None:
        """On SNAPSHOT-EOF, check that a snapshot in RDB format is complete."""
        if self.is_from_shoal and not self._rdb.reader.finished:
            raise MigrationError("The snapshot ends too early")

    def apply(self, argv: Arguments) -> None:
        """Run a command from the source. It may only write to what this import moves."""
        try:
            entry, argv = self._table.find_replayed(argv)
            if entry.spec.name in _IGNORED:
                return
            if entry.spec.name == "SELECT" and (number := parse_integer(argv[1])) in self.databases:
                self.session.db = self._keyspace.databases[number]
                return
            # MIGRATE counts as a write, but would send keys elsewhere.
            is_write = entry.changes_data and entry.spec.name != "MIGRATE"
            if not (is_write and self._slots >> slot_of_write(entry, self.session.db, argv) & 1):
                raise CommandError(
                    "it is not a write to the migrating slots of database 0 or to a whole database"
                )
            self._replay.apply_imported(self.session, entry, argv)
        except MemoryError as error:
            self._context.stop("an import", error)
        except Exception as error:
            name = argv[0][:64].decode("utf-8", "replace")
            raise MigrationError(f"Failed to process {name!r} during slot migration: {error}") from None


def slot_of_write(entry: CommandEntry, database: Database, argv: Sequence[bytes]) -> int:
    """Return the slot with which a write moves. That of an index definition is its database's home slot."""
    if argv[0] == OWN_DATA and database.home_slot is not None:
        return database.home_slot
    return entry.slot_in(database, argv)


def delete_own_data(database: Database, propagation: Propagation) -> None:
    """Delete a database's module metadata, such as its search indexes.

    Nothing is propagated unless it has definitions, because a replica may be too old for that.
    """
    if database.has_definitions and propagation.is_wanted:
        propagation.add(database.index, DELETE_OWN_DATA)
        propagation.propagate_each()
    database.drop_own_data()


def _encode_event(event: RdbEntry | EntryBatch, encodings: dict[tuple[int, bytes], list[bytes]]) -> bytes:
    """Return the commands that create the loaded keys.

    A module's value that needs RESTORE goes on as it came. Encoding it again could take seconds, in one step.
    """
    if isinstance(event, EntryBatch):
        return b"".join(
            encode_key(key, text if value is None else value, expiry_ms)
            for (key, text, expiry_ms, _), value in zip(event.strings.records(), event.values, strict=True)
        )
    parts = encodings.pop((event.database, event.key), None)
    if parts is None or codec_of(event.value).commands(event.key, event.value) is not None:
        return encode_key(event.key, event.value, event.expiry_ms)
    restore = b"RESTORE", event.key, b"0", seal_parts(parts)
    return encode_commands(with_expiry(iter([restore]), event.key, event.expiry_ms))

"""Record on disk what an import has copied, so that it can be repeated, and its memory does not grow.

A journal has the names and fingerprints of keys, but no values. If it is lost, a key that differs between the
two servers counts as a conflict, and one that the target has deleted is copied again.

Entries are appended to a log, one record for a whole batch. Indexing a key costs more than copying it, so the
log is merged into the table of keys only for a lookup. A copy of new keys never needs one, and a repetition
merges only the keys that may have changed.
"""

from __future__ import annotations

import marshal
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import compress, count, repeat
from pathlib import Path
from typing import Any, NamedTuple

from shoal.cli.transfer.change_filter import ChangeFilter
from shoal.cli.transfer.lineage import Lineage
from shoal.cli.transfer.router import process_of
from shoal.cli.values.fingerprints import Fingerprint

_ROWS_AT_ONCE = 900
"""Before version 3.32, SQLite takes at most 999 parameters."""
_MARSHAL_VERSION = 4
_SCHEMA = """
PRAGMA page_size = 1024;
PRAGMA secure_delete = OFF;
PRAGMA cache_size = -8000;
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA wal_autocheckpoint = 50000;
CREATE TABLE IF NOT EXISTS copies (
    key BLOB UNIQUE, source_digest, source_expiry, target_digest, target_expiry, term, is_created, run
);
CREATE TABLE IF NOT EXISTS records (record BLOB, run);
CREATE TABLE IF NOT EXISTS finished_copies (run INTEGER PRIMARY KEY);
"""
# Release 0.6 did not tell adopted keys from overwritten ones. As adopted ones, they are never deleted.
_UPGRADE = """
BEGIN;
ALTER TABLE copies ADD COLUMN is_adopted;
ALTER TABLE copies ADD COLUMN missed_in_run DEFAULT 0;
UPDATE copies SET is_adopted = NOT is_created;
CREATE TABLE runs (run INTEGER PRIMARY KEY, lineage);
PRAGMA user_version = 1;
COMMIT;
"""
_COLUMNS = (
    "key, source_digest, source_expiry, target_digest, target_expiry, term, is_created, is_adopted, run"
)
_PUT = f"""
INSERT INTO copies ({_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT (key) DO UPDATE SET
    source_digest = excluded.source_digest, source_expiry = excluded.source_expiry,
    target_digest = excluded.target_digest, target_expiry = excluded.target_expiry,
    term = excluded.term, is_created = excluded.is_created, is_adopted = excluded.is_adopted,
    run = excluded.run, missed_in_run = 0
"""


class Entry(NamedTuple):
    """A key that was sent, with its fingerprint on each side at that time."""

    key: bytes
    source: Fingerprint
    target: Fingerprint
    incarnation: str = ""
    """The run ID and replication ID of the primary that confirmed the write. Empty while it is under way."""
    is_created: bool = False
    """Whether the target lacked the key. If so, any other value there is newer than the copy."""
    is_adopted: bool = False
    """Whether the target's value was found equal to the source's, and no import wrote it."""
    run: int = 0
    """The last run that found the key on the source. The journal sets it."""

    @property
    def is_conflict(self) -> bool:
        """Whether a run has found that the target changed or deleted the copy. See `mark_conflicts`."""
        return self.run == 0


class Record(NamedTuple):
    """The fields of many entries, as one list each. That is much faster to build and to store."""

    keys: list[bytes]
    source_digests: list[str]
    source_expiries: list[int]
    target_digests: list[str]
    target_expiries: list[int]
    incarnations: list[str]
    are_created: list[bool]
    are_adopted: list[bool]

    @classmethod
    def of(cls, *entries: Entry) -> Record:
        return cls(
            [each.key for each in entries],
            [each.source.digest for each in entries],
            [each.source.expiry_ms for each in entries],
            [each.target.digest for each in entries],
            [each.target.expiry_ms for each in entries],
            [each.incarnation for each in entries],
            [each.is_created for each in entries],
            [each.is_adopted for each in entries],
        )

    def split(self, positions: Sequence[int]) -> tuple[Record, Record]:
        """Return the entries at these ascending positions, which are usually few, and the others."""
        fields: Iterable[list[Any]] = self
        columns = [field.copy() for field in fields]  # two fields may share one list
        chosen = [[column.pop(at) for at in reversed(positions)] for column in columns]
        return Record(*chosen), Record(*columns)


class Journal:
    """The entries of one database. Each change survives a kill of the tool."""

    def __init__(self, database: sqlite3.Connection, path: Path | None) -> None:
        self._database = database
        self.path = path
        database.executescript(_SCHEMA)
        if database.execute("PRAGMA user_version").fetchone() == (0,):
            database.executescript(_UPGRADE)
        last_runs = [self._value(f"SELECT max(run) FROM {table}") for table in ("copies", "records", "runs")]
        self.run = max(filter(None, last_runs), default=0) + 1
        self.has_earlier_runs = not self.is_empty
        self._logged_incarnations: set[str] = set()
        self._changes: ChangeFilter | None = None
        self._unchanged_until = 0
        """The records up to this row have no key that may differ, according to `_changes`."""
        self._unchanged_incarnations: set[str] = set()
        self.unchanged_keys = 0
        """How many keys those records have. This run has found each of them on the target, or written it."""

    @property
    def is_empty(self) -> bool:
        return not (self._has_rows("copies") or self._has_rows("records"))

    def _has_rows(self, table: str) -> bool:
        return self._database.execute(f"SELECT 1 FROM {table} LIMIT 1").fetchone() is not None

    def _value(self, query: str, *parameters: object) -> Any:
        row = self._database.execute(query, parameters).fetchone()
        return row and row[0]

    def forget_moved(self, moved: Iterable[list[bytes]]) -> None:
        """Finish the upgrade from release 0.7, by removing the entries of the keys that it has moved.

        Their copies are the only ones. Without an entry, a key is neither updated nor pruned.
        """
        if self._value("PRAGMA user_version") == 1:
            for keys in moved if self.has_earlier_runs else ():
                self.remove(keys)
            self._database.execute("PRAGMA user_version = 2")

    def sync_each_change(self) -> None:
        """Have later changes survive a power failure too."""
        self._database.execute("PRAGMA synchronous = FULL")

    # --- runs ------------------------------------------------------------------------------------------

    def begin_run(self, source: Lineage) -> None:
        with self._database:
            self._database.execute("INSERT INTO runs VALUES (?, ?)", (self.run, source.encode()))

    def finish_copy(self) -> None:
        with self._database:
            self._database.execute("INSERT INTO finished_copies VALUES (?)", (self.run,))

    def is_finished_copy(self, run: int) -> bool:
        return bool(self._value("SELECT 1 FROM finished_copies WHERE run = ?", run))

    @property
    def has_finished_copy(self) -> bool:
        return self._has_rows("finished_copies")

    def forget_unless_held_by(self, incarnations: Iterable[str]) -> None:
        """Forget all earlier runs, unless one of these primaries' processes has confirmed a copy."""
        processes = set(map(process_of, incarnations))
        if all(processes.isdisjoint(map(process_of, each.incarnations)) for each in self._earlier_records()):
            with self._database:
                for table in ("copies", "records", "finished_copies"):
                    self._database.execute(f"DELETE FROM {table}")
            self.has_earlier_runs = False

    def lineage_of(self, run: int) -> Lineage | None:
        """Return the source's processes at the start of a run, unless a release before 0.7 made it."""
        text = self._value("SELECT lineage FROM runs WHERE run = ?", run)
        return Lineage.decode(text) if text else None

    def renew_unchanged(self, changes: ChangeFilter, incarnations: Collection[str]) -> None:
        """Count the earlier entries that match the scanned keys for this run, and index all others.

        An entry matches only if one of these primaries confirmed it. Call this before the run's first write.
        """
        current = set(incarnations)
        for record in self._earlier_records():
            targets = record.target_digests
            if not current.issuperset(record.incarnations):
                confirmed = zip(targets, record.incarnations, strict=True)
                targets = [digest if incarnation in current else "" for digest, incarnation in confirmed]
            changes.subtract_recorded(record.keys, record.source_digests, targets)
        for entries in self._read_table("1"):
            keys = [entry.key for entry in entries]
            rows = [
                (self.run, key)
                for key, differs in zip(keys, changes.may_differ(keys), strict=True)
                if not differs
            ]
            with self._database:
                self._database.executemany("UPDATE copies SET run = ?, missed_in_run = 0 WHERE key = ?", rows)
        for position, record, run in self._read_log():
            self._index_changed(position, record, run, changes.may_differ(record.keys))
        self._unchanged_incarnations = current
        self._changes = changes
        self._unchanged_until = self._value("SELECT max(rowid) FROM records") or 0

    def _earlier_records(self) -> Iterator[Record]:
        for entries in self._read_table("1"):
            yield Record.of(*entries)
        for _, record, _ in self._read_log():
            yield record

    def _index_changed(self, position: int, record: Record, run: int, differs: Sequence[int]) -> None:
        changed, unchanged = record.split(list(compress(count(), differs)))
        self.unchanged_keys += len(unchanged.keys)
        with self._database:
            self._index(changed, run)
            if unchanged.keys:
                query = "UPDATE records SET record = ?, run = ? WHERE rowid = ?"
                self._database.execute(query, (_encode(unchanged), self.run, position))
            else:
                self._database.execute("DELETE FROM records WHERE rowid = ?", (position,))

    # --- writing ---------------------------------------------------------------------------------------

    def put(self, entries: Iterable[Entry]) -> None:
        record = Record.of(*entries)
        with self._database:
            self._append(record)
        self._logged_incarnations.update(record.incarnations)

    def begin_write(self, pending: Record) -> None:
        """Record keys that are about to be sent. The next call must be `end_write`, or the run must end."""
        with self._database:
            self._append(pending)

    def end_write(self, written: Record) -> None:
        """Replace the record of `begin_write` with the keys that were written."""
        with self._database:
            self._database.execute("DELETE FROM records WHERE rowid = (SELECT max(rowid) FROM records)")
            self._append(written)
        self._logged_incarnations.update(written.incarnations)

    def _append(self, record: Record) -> None:
        if record.keys:
            self._expect(record.keys)
            self._database.execute("INSERT INTO records VALUES (?, ?)", (_encode(record), self.run))

    def remove(self, keys: Iterable[bytes]) -> None:
        self._change_rows("DELETE FROM copies", list(keys))

    def mark_missing(self, keys: Iterable[bytes]) -> None:
        """Note that these keys have gone from the source. Their entries stay, because their copies do."""
        self._change_rows(f"UPDATE copies SET missed_in_run = {self.run}", list(keys))

    def mark_conflicts(self, keys: Iterable[bytes]) -> None:
        """Note that the target has changed or deleted these copies. Keys without an entry get none.

        The entries stay, so that no later run takes a deleted key for a new one. They belong to no run, and
        match no value.
        """
        changes = "run = 0, source_digest = '', target_digest = '', is_adopted = 1"
        self._change_rows(f"UPDATE copies SET {changes}", list(keys))

    def _change_rows(self, statement: str, keys: Sequence[bytes]) -> None:
        if keys:
            self._expect(keys)
            self._merge_log()
            with self._database:
                self._database.executemany(f"{statement} WHERE key = ?", zip(keys))

    # --- the log ---------------------------------------------------------------------------------------

    def _expect(self, keys: Sequence[bytes]) -> None:
        """Have the next merge include the unchanged records, if they may have any of these keys."""
        if self._changes and not all(self._changes.may_differ(keys)):
            self._include_unchanged()

    def _include_unchanged(self) -> None:
        self._changes = None
        self._unchanged_until = 0
        self._logged_incarnations |= self._unchanged_incarnations
        self._unchanged_incarnations.clear()
        self.unchanged_keys = 0

    def _merge_log(self) -> None:
        for position, record, run in self._read_log(after=self._unchanged_until):
            with self._database:
                self._index(record, run)
                self._database.execute("DELETE FROM records WHERE rowid = ?", (position,))
        self._logged_incarnations.clear()

    def _read_log(self, after: int = 0) -> Iterator[tuple[int, Record, int]]:
        query = "SELECT rowid, record, run FROM records WHERE rowid > ? ORDER BY rowid LIMIT 1"
        while row := self._database.execute(query, (after,)).fetchone():
            after, encoded, run = row
            yield after, _decode(encoded), run

    def _index(self, record: Record, run: int) -> None:
        self._database.executemany(_PUT, zip(*record, repeat(run), strict=False))

    # --- reading ---------------------------------------------------------------------------------------

    def expiries(self, *, with_unchanged: bool) -> Iterator[dict[bytes, int]]:
        """Iterate over this run's keys, with their expiries on the source. The caller must change nothing."""
        if self._has_rows("copies"):  # otherwise no key came twice, because it would have been looked up
            for entries in self._select("run = ? AND NOT missed_in_run", self.run):
                yield {entry.key: entry.source.expiry_ms for entry in entries}
        for _, record, _ in self._read_log(after=0 if with_unchanged else self._unchanged_until):
            yield dict(zip(record.keys, record.source_expiries, strict=True))

    def find(self, keys: Sequence[bytes]) -> dict[bytes, Entry]:
        if keys:
            self._expect(keys)
            self._merge_log()
        found: dict[bytes, Entry] = {}
        for start in range(0, len(keys), _ROWS_AT_ONCE):
            some = keys[start : start + _ROWS_AT_ONCE]
            query = f"SELECT {_COLUMNS} FROM copies WHERE key IN ({_placeholders(some)})"
            found |= {row[0]: _entry(row) for row in self._database.execute(query, some)}
        return found

    def batches(self, *, except_incarnations: Collection[str] = ()) -> Iterator[list[Entry]]:
        """Iterate over the keys that this run has found so far, except those confirmed by these primaries.

        The caller may change entries meanwhile.
        """
        if not self._unchanged_incarnations.issubset(except_incarnations):
            self._include_unchanged()
        if not self._has_rows("copies") and self._logged_incarnations.issubset(except_incarnations):
            return iter(())
        condition = f"run = ? AND NOT missed_in_run AND term NOT IN ({_placeholders(except_incarnations)})"
        return self._select(condition, self.run, *except_incarnations)

    def batches_of_earlier_runs(self) -> Iterator[list[Entry]]:
        """Like `batches`, for the entries that this run has neither renewed nor found missing."""
        if not self.has_earlier_runs:
            return iter(())
        return self._select("run < ? AND missed_in_run < ?", self.run, self.run)

    def batches_of_missing(self) -> Iterator[list[Entry]]:
        """Like `batches`, for the keys that this run has found missing on the source."""
        if not self._has_rows("copies"):
            return iter(())
        return self._select("missed_in_run = ?", self.run)

    def _select(self, condition: str, *parameters: object) -> Iterator[list[Entry]]:
        self._merge_log()
        for entries in self._read_table(condition, *parameters):
            yield entries
            self._merge_log()

    def _read_table(self, condition: str, *parameters: object) -> Iterator[list[Entry]]:
        last = self._value("SELECT max(rowid) FROM copies")
        query = (
            f"SELECT {_COLUMNS}, rowid FROM copies WHERE rowid > ? AND rowid <= ? "
            f"AND {condition} ORDER BY rowid LIMIT {_ROWS_AT_ONCE}"
        )
        position = 0
        while rows := self._database.execute(query, (position, last, *parameters)).fetchall():
            position = rows[-1][-1]
            yield list(map(_entry, rows))


def _encode(record: Record) -> bytes:
    return marshal.dumps(tuple(record), _MARSHAL_VERSION)


def _decode(encoded: bytes) -> Record:
    try:
        columns = marshal.loads(encoded)
        if len(columns) < len(Record._fields):  # of release 0.6: see _UPGRADE
            columns += ([not is_created for is_created in columns[-1]],)
        return Record(*columns)
    except (EOFError, IndexError, TypeError, ValueError) as problem:
        raise sqlite3.DatabaseError("a record of its log is damaged") from problem


def _placeholders(parameters: Collection[object]) -> str:
    return ", ".join("?" * len(parameters))


def _entry(row: Sequence[Any]) -> Entry:
    source, target = Fingerprint(row[1], row[2]), Fingerprint(row[3], row[4])
    return Entry(row[0], source, target, row[5], bool(row[6]), bool(row[7]), row[8])

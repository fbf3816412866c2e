"""Record on disk what an import has copied, so that it can resume, and its memory does not grow.

A journal has the names and fingerprints of keys, but no values. If it is lost, a key that differs
between the two servers counts as a conflict.

Entries are appended to a log, one record for a whole batch. Indexing a key costs more than copying it, so the
log is merged into the table of keys only for a lookup. A copy of new keys never needs one.
"""

from __future__ import annotations

import marshal
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import compress, repeat
from pathlib import Path
from typing import Any, NamedTuple

from shoal.cli.transfer.moved_keys import MovedKeys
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
"""
_PUT = """
INSERT INTO copies VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT (key) DO UPDATE SET
    source_digest = excluded.source_digest, source_expiry = excluded.source_expiry,
    target_digest = excluded.target_digest, target_expiry = excluded.target_expiry,
    term = excluded.term, is_created = excluded.is_created, run = excluded.run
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


class Record(NamedTuple):
    """The fields of many entries, as one list each. That is much faster to build and to store."""

    keys: list[bytes]
    source_digests: list[str]
    source_expiries: list[int]
    target_digests: list[str]
    target_expiries: list[int]
    incarnations: list[str]
    are_created: list[bool]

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
        )


class Journal:
    """The entries of one database. Each change survives a kill of the tool."""

    def __init__(self, database: sqlite3.Connection, moved: MovedKeys, path: Path | None) -> None:
        self._database = database
        self.moved = moved
        """A key stays in it until a write or a comparison confirms that both sides have one value."""
        self.path = path
        database.executescript(_SCHEMA)
        self._is_discarded = False
        self._logged_incarnations: set[str] = set()
        self._merge_log()
        (last_run,) = database.execute("SELECT max(run) FROM copies").fetchone()
        self._run = (last_run or 0) + 1

    @property
    def is_empty(self) -> bool:
        return self._is_discarded or not (self._has_rows("copies") or self._has_rows("records"))

    def _has_rows(self, table: str) -> bool:
        return self._database.execute(f"SELECT 1 FROM {table} LIMIT 1").fetchone() is not None

    def put(self, entries: Iterable[Entry]) -> None:
        record = Record.of(*entries)
        with self._database:
            self._append(record)
        self._note(record)

    def begin_write(self, pending: Record) -> None:
        """Record keys that are about to be sent. The next call must be `end_write`, or the run must end."""
        with self._database:
            self._append(pending)

    def end_write(self, written: Record) -> None:
        """Replace the record of `begin_write` with the keys that were written."""
        with self._database:
            self._database.execute("DELETE FROM records WHERE rowid = (SELECT max(rowid) FROM records)")
            self._append(written)
        self._note(written)

    def _note(self, record: Record) -> None:
        self._logged_incarnations.update(record.incarnations)
        self.moved.discard(compress(record.keys, record.incarnations))

    def _append(self, record: Record) -> None:
        if record.keys:
            encoded = marshal.dumps(tuple(record), _MARSHAL_VERSION)
            self._database.execute("INSERT INTO records VALUES (?, ?)", (encoded, self._run))

    def _merge_log(self) -> None:
        query = "SELECT rowid, record, run FROM records ORDER BY rowid LIMIT 1"
        while row := self._database.execute(query).fetchone():
            position, encoded, run = row
            with self._database:
                self._database.executemany(_PUT, zip(*_decode(encoded), repeat(run), strict=False))
                self._database.execute("DELETE FROM records WHERE rowid = ?", (position,))
        self._logged_incarnations.clear()

    def expiries(self) -> Iterator[dict[bytes, int]]:
        """Iterate over this run's keys, with their expiries on the source. The caller must change nothing."""
        if self._has_rows("copies"):
            for entries in self.batches():
                yield {entry.key: entry.source.expiry_ms for entry in entries}
        else:  # a key that came twice would have been looked up
            for (encoded,) in self._database.execute("SELECT record FROM records"):
                record = _decode(encoded)
                yield dict(zip(record.keys, record.source_expiries, strict=True))

    def find(self, keys: Sequence[bytes]) -> dict[bytes, Entry]:
        if keys:
            self._merge_log()
        found: dict[bytes, Entry] = {}
        for start in range(0, len(keys), _ROWS_AT_ONCE):
            some = keys[start : start + _ROWS_AT_ONCE]
            rows = self._database.execute(f"SELECT * FROM copies WHERE key IN ({_placeholders(some)})", some)
            found |= {row[0]: _entry(row) for row in rows}
        return found

    def batches(self, *, except_incarnations: Collection[str] = ()) -> Iterator[list[Entry]]:
        """Iterate over the entries that this run has put so far, except those confirmed by these primaries.

        The caller may change entries meanwhile.
        """
        if not self._has_rows("copies") and self._logged_incarnations.issubset(except_incarnations):
            return iter(())
        condition = f"run = ? AND term NOT IN ({_placeholders(except_incarnations)})"
        return self._select(condition, self._run, *except_incarnations)

    def batches_of_earlier_runs(self) -> Iterator[list[Entry]]:
        """Like `batches`, for the entries that this run has not put again."""
        return self._select("run < ?", self._run) if self._run > 1 else iter(())

    def _select(self, condition: str, *parameters: object) -> Iterator[list[Entry]]:
        self._merge_log()
        (last,) = self._database.execute("SELECT max(rowid) FROM copies").fetchone()
        query = (
            f"SELECT *, rowid FROM copies WHERE rowid > ? AND rowid <= ? "
            f"AND {condition} ORDER BY rowid LIMIT {_ROWS_AT_ONCE}"
        )
        position = 0
        while rows := self._database.execute(query, (position, last, *parameters)).fetchall():
            position = rows[-1][-1]
            yield list(map(_entry, rows))
            self._merge_log()

    def remove(self, keys: Iterable[bytes]) -> None:
        if not (rows := list(zip(keys))):
            return
        self._merge_log()
        with self._database:
            self._database.executemany("DELETE FROM copies WHERE key = ?", rows)

    def discard(self) -> None:
        """Have the file deleted when the journal is closed."""
        self._is_discarded = True


def _decode(encoded: bytes) -> Record:
    try:
        return Record(*marshal.loads(encoded))
    except (EOFError, TypeError, ValueError) as problem:
        raise sqlite3.DatabaseError("a record of its log is damaged") from problem


def _placeholders(parameters: Collection[object]) -> str:
    return ", ".join("?" * len(parameters))


def _entry(row: Sequence[Any]) -> Entry:
    return Entry(row[0], Fingerprint(row[1], row[2]), Fingerprint(row[3], row[4]), row[5], bool(row[6]))

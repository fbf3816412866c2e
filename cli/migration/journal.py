"""Record on disk what an import has copied, so that it can resume, and its memory does not grow.

A journal has the names and fingerprints of keys, but no values. Losing it is safe: a key that differs
between the two servers then counts as a conflict.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from shoal.cli.errors import CliError
from shoal.cli.migration.fingerprints import Fingerprint

_ROWS_AT_ONCE = 900
"""Before version 3.32, SQLite takes at most 999 parameters."""
_SCHEMA = """
PRAGMA page_size = 1024;
PRAGMA cache_size = -8000;
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA wal_autocheckpoint = 50000;
CREATE TABLE IF NOT EXISTS copies (
    key BLOB UNIQUE, source_digest, source_expiry, target_digest, target_expiry, term, is_created, run
);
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


class Journal:
    """The entries of one database. Each change survives a kill of the tool."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.executescript(_SCHEMA)
        (last_run,) = database.execute("SELECT max(run) FROM copies").fetchone()
        self._run = (last_run or 0) + 1

    @property
    def is_empty(self) -> bool:
        return self._database.execute("SELECT 1 FROM copies LIMIT 1").fetchone() is None

    def put(self, entries: Iterable[Entry]) -> None:
        rows = [
            (key, *source, *target, incarnation, int(is_created), self._run)
            for key, source, target, incarnation, is_created in entries
        ]
        with self._database:
            self._database.executemany(_PUT, rows)

    def find(self, keys: Sequence[bytes]) -> dict[bytes, Entry]:
        found: dict[bytes, Entry] = {}
        for start in range(0, len(keys), _ROWS_AT_ONCE):
            some = keys[start : start + _ROWS_AT_ONCE]
            rows = self._database.execute(f"SELECT * FROM copies WHERE key IN ({_placeholders(some)})", some)
            found |= {row[0]: _entry(row) for row in rows}
        return found

    def batches(self, *, except_incarnations: Collection[str] = ()) -> Iterator[list[Entry]]:
        """Iterate over the entries that exist now, except those confirmed by these primaries.

        The caller may change entries meanwhile.
        """
        return self._select(f"term NOT IN ({_placeholders(except_incarnations)})", *except_incarnations)

    def batches_of_earlier_runs(self) -> Iterator[list[Entry]]:
        """Like `batches`, for the entries that this run has not put again."""
        return self._select("run < ?", self._run)

    def _select(self, condition: str, *parameters: object) -> Iterator[list[Entry]]:
        (last,) = self._database.execute("SELECT max(rowid) FROM copies").fetchone()
        query = (
            f"SELECT *, rowid FROM copies WHERE rowid > ? AND rowid <= ? "
            f"AND {condition} ORDER BY rowid LIMIT {_ROWS_AT_ONCE}"
        )
        position = 0
        while rows := self._database.execute(query, (position, last, *parameters)).fetchall():
            position = rows[-1][-1]
            yield list(map(_entry, rows))

    def remove(self, keys: Iterable[bytes]) -> None:
        """Remove entries, so that not even a power failure brings them back."""
        self._database.execute("PRAGMA synchronous = FULL")
        with self._database:
            self._database.executemany("DELETE FROM copies WHERE key = ?", zip(keys))
        self._database.execute("PRAGMA synchronous = NORMAL")

    def clear(self) -> None:
        with self._database:
            self._database.execute("DELETE FROM copies")


@contextmanager
def open_journal(path: Path | None) -> Iterator[Journal]:
    """Open and lock a journal, and delete its file if it ends up empty. Without a path, it is temporary."""
    is_empty = False
    try:
        with closing(sqlite3.connect(path or "", timeout=0)) as database:
            journal = Journal(database)
            try:
                yield journal
            finally:
                is_empty = journal.is_empty
    except sqlite3.DatabaseError as problem:
        if problem.sqlite_errorcode == sqlite3.SQLITE_BUSY:
            raise CliError("the same import is already running; wait for it to end") from problem
        raise CliError(
            f"cannot use the import's journal, {path or 'a temporary file'}: {problem}",
            ["Make room on its disk, or delete it if it is damaged."],
        ) from problem
    finally:
        if path and is_empty:
            path.unlink(missing_ok=True)


def _placeholders(parameters: Collection[object]) -> str:
    return ", ".join("?" * len(parameters))


def _entry(row: Sequence[Any]) -> Entry:
    return Entry(row[0], Fingerprint(row[1], row[2]), Fingerprint(row[3], row[4]), row[5], bool(row[6]))

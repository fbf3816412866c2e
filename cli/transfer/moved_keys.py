"""Record the keys that moves have deleted from a source. The target has their only copies.

If a client writes to such a key on the source, it creates a *recreated key*: a hash with one field, or a
counter that starts at 1. That value does not derive from the moved one, so it must not overwrite it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable

_SCHEMA = """
PRAGMA secure_delete = OFF;
PRAGMA cache_size = -8000;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
CREATE TABLE IF NOT EXISTS moved (key BLOB PRIMARY KEY) WITHOUT ROWID;
"""


class MovedKeys:
    """The moved keys of one database. Imports with different patterns may use it at the same time."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.executescript(_SCHEMA)

    def __bool__(self) -> bool:
        return self._database.execute("SELECT 1 FROM moved LIMIT 1").fetchone() is not None

    def among(self, keys: Iterable[bytes]) -> set[bytes]:
        if not self:
            return set()
        query = "SELECT 1 FROM moved WHERE key = ?"
        return {key for key in keys if self._database.execute(query, (key,)).fetchone()}

    def add(self, keys: Iterable[bytes]) -> None:
        """Add keys before they are deleted. Not even a power failure loses them."""
        with self._database:
            self._database.executemany("INSERT OR IGNORE INTO moved VALUES (?)", zip(keys))

    def discard(self, keys: Iterable[bytes]) -> None:
        """Remove keys that were not deleted after all, or whose values on both sides are equal again."""
        if self:
            with self._database:
                self._database.executemany("DELETE FROM moved WHERE key = ?", zip(keys))

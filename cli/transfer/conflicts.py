"""The keys that the target has changed, deleted or set itself. That may be all keys, so they are on disk."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import repeat
from typing import NamedTuple

from shoal.cli.console.output import text_of
from shoal.cli.transfer.router import Router
from shoal.cli.transfer.scratch import open_scratch_database

_EXAMPLES = 10


class ConflictSummary(NamedTuple):
    total: int
    names: list[str]

    @property
    def examples(self) -> list[str]:
        return self.names[:_EXAMPLES]


class Conflicts:
    """A set of keys for each database. `add` and `in` refer to the one that the target has selected."""

    def __init__(self, target: Router, scratch: sqlite3.Connection) -> None:
        self._target = target
        self._scratch = scratch
        self.total = 0
        scratch.execute("CREATE TABLE conflicts (db, key BLOB, PRIMARY KEY (db, key)) WITHOUT ROWID")

    def __contains__(self, key: object) -> bool:
        query = "SELECT 1 FROM conflicts WHERE db = ? AND key = ?"
        return self._scratch.execute(query, (self._target.database, key)).fetchone() is not None

    def among(self, keys: Iterable[bytes]) -> list[bytes]:
        return [key for key in keys if key in self] if self.total else []

    def add(self, keys: Iterable[bytes]) -> None:
        rows = zip(repeat(self._target.database), keys)
        self.total += self._scratch.executemany(
            "INSERT OR IGNORE INTO conflicts VALUES (?, ?)", rows
        ).rowcount

    def summary(self, *, names_all: bool) -> ConflictSummary:
        """Count the conflicts in all databases, and name the first few, or all as `--json` does."""
        limit = self.total if names_all else _EXAMPLES
        rows = self._scratch.execute("SELECT key FROM conflicts ORDER BY db, key LIMIT ?", (limit,))
        return ConflictSummary(self.total, [text_of(key) for (key,) in rows])


@contextmanager
def open_conflicts(target: Router) -> Iterator[Conflicts]:
    with open_scratch_database() as scratch:
        yield Conflicts(target, scratch)

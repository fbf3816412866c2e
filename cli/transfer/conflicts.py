"""The keys that the target has with another value. That may be all keys, so their names are kept on disk."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from itertools import repeat
from typing import NamedTuple

from shoal.cli.console.output import text_of
from shoal.cli.transfer.router import Router
from shoal.cli.transfer.scratch import open_scratch_database

_EXAMPLES = 10


class Replace(Enum):
    """Which of the target's values an import overwrites, beyond its own copies."""

    NONE = auto()
    UNLESS_MOVED = auto()
    ALL = auto()

    @classmethod
    def chosen_by(cls, *, replace: bool, overwrite_moved: bool) -> Replace:
        if overwrite_moved:
            return cls.ALL
        return cls.UNLESS_MOVED if replace else cls.NONE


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
        scratch.execute(
            "CREATE TABLE conflicts (db, key BLOB, is_recreated, PRIMARY KEY (db, key)) WITHOUT ROWID"
        )

    def __contains__(self, key: object) -> bool:
        query = "SELECT 1 FROM conflicts WHERE db = ? AND key = ?"
        return self._scratch.execute(query, (self._target.database, key)).fetchone() is not None

    def among(self, keys: Iterable[bytes]) -> list[bytes]:
        return [key for key in keys if key in self] if self.total else []

    def add(self, keys: Iterable[bytes], *, are_recreated: bool = False) -> None:
        rows = zip(repeat(self._target.database), keys, repeat(are_recreated))
        self.total += self._scratch.executemany(
            "INSERT OR IGNORE INTO conflicts VALUES (?, ?, ?)", rows
        ).rowcount

    def summary(self, *, names_all: bool, of_recreated: bool = False) -> ConflictSummary:
        """Count one kind of conflict in all databases, and name the first few, or all as `--json` does."""
        chosen = f"FROM conflicts WHERE is_recreated = {of_recreated:d}"
        (total,) = self._scratch.execute(f"SELECT count(*) {chosen}").fetchone()
        limit = total if names_all else _EXAMPLES
        rows = self._scratch.execute(f"SELECT key {chosen} ORDER BY db, key LIMIT ?", (limit,))
        return ConflictSummary(total, [text_of(key) for (key,) in rows])


@contextmanager
def open_conflicts(target: Router) -> Iterator[Conflicts]:
    with open_scratch_database() as scratch:
        yield Conflicts(target, scratch)

"""Find and open the journal of an import, whatever address or pattern its earlier runs had.

A pair of databases has up to three kinds of files, whose names are hashes:

- NAME.sqlite has the entries. NAME stands for one node ID of each side, or a standalone server's run ID.
- NAME.moved has the keys that release 0.7 has moved, whose only copies are on the target. It is only read.
- OTHER.alias contains NAME. A restart changes a run ID, so a standalone server is also known by its address.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from hashlib import sha256
from itertools import product
from pathlib import Path
from typing import NamedTuple

from shoal.cli.errors import CliError
from shoal.cli.topology.standalone import SingleConnection, StandaloneGroup
from shoal.cli.transfer.journal import Journal
from shoal.cli.transfer.router import Router
from shoal.cli.transfer.selection import ALL_KEYS, Selection
from shoal.cli.transfer.sources import read_identity

_KEYS_AT_ONCE = 2000


class _LockedError(CliError):
    """Another import has the journal."""


class Names(NamedTuple):
    """What identifies one side."""

    ids: Sequence[str]
    """The IDs of a cluster's nodes, or the run ID of a standalone server."""
    address: str | None = None

    @property
    def preferred(self) -> list[str]:
        return [self.ids[0], *filter(None, [self.address])]


@dataclass(frozen=True, slots=True)
class JournalFiles:
    """The files of one import. Without a folder, they are temporary."""

    folder: Path | None
    source: Names
    target: Names
    selection: Selection
    databases: tuple[int, int] = (0, 0)

    def of(self, source_database: int, target_database: int) -> JournalFiles:
        return replace(self, databases=(source_database, target_database))

    @property
    def import_id(self) -> str:
        return self._import_id(self.source.ids[0], self.selection)

    def exists(self) -> bool:
        """Whether an earlier run has left entries."""
        return self.folder is not None and self._find_shared(self.folder).exists()

    @contextmanager
    def open(self) -> Iterator[Journal]:
        """Open and lock the journal.

        All patterns share one journal. An import that finds it in use keeps one for its own patterns.
        """
        if self.folder is None:
            with open_journal(None) as journal:
                yield journal
            return
        shared = self._find_shared(self.folder)
        for alias in self._preferred_paths(self.folder):
            if alias != shared:
                alias.with_suffix(".alias").write_text(shared.stem)
        with self._open_entries(self.folder, shared) as journal:
            journal.forget_moved(self.moved_keys())
            yield journal

    def moved_keys(self) -> Iterator[list[bytes]]:
        """Iterate over the keys that release 0.7 has moved."""
        path = self.folder and self._find_shared(self.folder).with_suffix(".moved")
        if path and path.exists() and path.stat().st_size:
            with _connect(path) as database:
                rows = database.execute("SELECT key FROM moved")
                while some := rows.fetchmany(_KEYS_AT_ONCE):
                    yield [key for (key,) in some]

    @contextmanager
    def _open_entries(self, folder: Path, shared: Path) -> Iterator[Journal]:
        if not self.selection.patterns:
            with open_journal(shared) as journal:
                yield journal
            return
        own = _first_existing(self._paths(folder, self.source.ids, self.target.ids, self.selection))
        with ExitStack() as files:
            journal = files.enter_context(open_journal(own))
            if journal.is_empty:
                with suppress(_LockedError):
                    journal = files.enter_context(open_journal(shared))
            yield journal

    def _find_shared(self, folder: Path) -> Path:
        by_id = self._paths(folder, self.source.ids, self.target.ids)
        aliases = [path.with_suffix(".alias") for path in (*by_id, *self._preferred_paths(folder))]
        by_alias = [folder / f"{Path(path.read_text()).stem}.sqlite" for path in aliases if path.exists()]
        return next(filter(_is_in_use, (*by_id, *by_alias)), by_id[0])

    def _preferred_paths(self, folder: Path) -> list[Path]:
        return self._paths(folder, self.source.preferred, self.target.preferred)

    def _paths(
        self, folder: Path, sources: Sequence[str], targets: Sequence[str], selection: Selection = ALL_KEYS
    ) -> list[Path]:
        names = [
            f"{self._import_id(source, selection)}/{target}" for source, target in product(sources, targets)
        ]
        return [folder / f"{sha256(name.encode()).hexdigest()[:16]}.sqlite" for name in names]

    def _import_id(self, source: str, selection: Selection) -> str:
        patterns = sorted(pattern.hex() for pattern in selection.patterns)
        return "/".join([source, *map(str, self.databases), *patterns])


async def find_journals(
    folder: Path | None, source: Router, target: Router, selection: Selection
) -> JournalFiles:
    return JournalFiles(folder, await _read_names(source), await _read_names(target), selection)


async def _read_names(side: Router) -> Names:
    cluster = side.cluster
    if isinstance(cluster, (SingleConnection, StandaloneGroup)):
        address = str(cluster.seed)
        info = await side.retry(lambda: read_identity(cluster.connection(address)))
        return Names([info.get("run_id", address)], address)
    return Names(sorted(entry.id for entry in cluster.view.nodes[0].view))


def _first_existing(paths: Sequence[Path]) -> Path:
    return next(filter(Path.exists, paths), paths[0])


def _is_in_use(journal: Path) -> bool:
    return journal.exists() or journal.with_suffix(".moved").exists()


@contextmanager
def open_journal(path: Path | None) -> Iterator[Journal]:
    """Open and lock a file of entries, and delete it if it ends up empty."""
    is_empty = False
    try:
        with _connect(path) as database:
            journal = Journal(database, path)
            try:
                yield journal
            finally:
                is_empty = journal.is_empty
    finally:
        if path and is_empty:
            path.unlink(missing_ok=True)


@contextmanager
def _connect(path: Path | None) -> Iterator[sqlite3.Connection]:
    try:
        with closing(sqlite3.connect(path or "", timeout=0)) as database:
            yield database
    except sqlite3.DatabaseError as problem:
        code = getattr(problem, "sqlite_errorcode", 0) & 0xFF  # the other bits have details
        if code == sqlite3.SQLITE_BUSY:
            raise _LockedError("the same import is already running; wait for it to end") from problem
        if code in (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR):
            variable = "XDG_STATE_HOME" if path else "TMPDIR"
            advice = f"Make room, or set {variable} to a folder with more, and move the journals there."
        else:
            advice = "Delete it if it is damaged."
        raise CliError(
            f"cannot use the import's journal, {path or 'a temporary file'}: {problem}", [advice]
        ) from problem

"""Temporary databases, for lists of keys that may not fit in memory."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

from shoal.cli.errors import CliError


@contextmanager
def open_scratch_database() -> Iterator[sqlite3.Connection]:
    """Open an empty database. It gets a file only when it outgrows its cache."""
    try:
        with closing(sqlite3.connect("")) as database:
            yield database
    except sqlite3.DatabaseError as problem:
        raise CliError(
            f"cannot use a temporary file: {problem}; set TMPDIR to a folder with room"
        ) from problem

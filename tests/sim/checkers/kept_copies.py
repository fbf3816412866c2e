"""Finds and reads the kept copies on a machine's disk."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.persistence.rdb_loader import RdbLoader
from tests.sim.checkers import Violation
from tests.sim.checkers.datasets import Value, values_in
from tests.sim.nodes.storage import File

_NAME = re.compile(r"\.kept-\d+(?!.*temp)")


def kept_copies_among(files: Mapping[str, File]) -> dict[str, File]:
    return {name: file for name, file in files.items() if _NAME.search(name)}


def read_kept_copy(name: str, file: File) -> set[Value]:
    """Return the values in a copy, which must be a complete snapshot."""
    keyspace = Keyspace(2)
    loader = RdbLoader(keyspace)
    loader.feed(bytes(file.data))
    if not loader.reader.finished:
        raise Violation(f"the kept copy {name} is cut short")
    return values_in(keyspace)

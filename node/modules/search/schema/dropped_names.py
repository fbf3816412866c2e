"""Keeps a retried FT.DROPINDEX in a whole database from reaching an index of database 0.

How it arises: a whole database drops its last index, and database 0 has one with the same name. The reply is
lost, perhaps in a restart or a move of the database, and the client sends the command again.
Why it matters: a database without indexes may drop those of database 0. With DD, that deletes other keys.
The rule: the database keeps a tombstone for such a name until it is flushed. Tombstones are saved, replicated
and moved like its definitions.

In the stream, the options of `CARRIER` carry the tombstones (`dropping.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Self

from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.modules.search.schema.dropping import CARRIER
from shoal.plugin import OK, Call, Item, Items, Loading, ModuleData, Reply, data_type

SET_NAMES = b"_DROPPED"
"""The option of `CARRIER` that precedes all tombstones of a database."""


@data_type("shoal-ftx")
class DroppedNames(ModuleData):
    """The dropped indexes and aliases of one database whose names database 0 uses too."""

    is_optional = is_built_in = is_per_database = True

    def __init__(self) -> None:
        self.names: set[bytes] = set()

    def is_empty(self) -> bool:
        return not self.names

    def commands(self) -> Iterator[tuple[bytes, ...]]:
        if self.names:
            yield *CARRIER, SET_NAMES, *sorted(self.names)

    def save(self) -> Iterator[Item]:
        yield len(self.names)
        yield from sorted(self.names)

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        dropped = cls()
        for _ in range((yield from items.unsigned())):
            dropped.names.add((yield from items.string()))
        return dropped


def remember(call: Call, names: Iterable[bytes]) -> None:
    """Add tombstones, on a primary and its replicas alike. The names in database 0 bound their number."""
    shared = call.shared_data(Catalog)
    dropped = call.module_data(DroppedNames)
    dropped.names.update(names)
    dropped.names &= {*shared.entries, *shared.aliases}


def restore(call: Call, names: tuple[bytes, ...]) -> Reply:
    """Apply the `SET_NAMES` of a migration or a rewritten AOF."""
    call.module_data(DroppedNames).names = set(names)
    call.module_data_changed()
    call.propagate_data(*CARRIER, SET_NAMES, *names)
    return OK

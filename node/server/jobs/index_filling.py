"""Fills new indexes with the existing keys, a slice at a time."""

from __future__ import annotations

from shoal.node.dataset.observers import ObserverError
from shoal.node.server.state.context import ServerContext

SLICE_NS = 1_000_000
MAX_KEYS_PER_SLICE = 1024
"""Ends a slice where the clock stands still, as in the simulator."""


def fill_indexes(context: ServerContext) -> None:
    """Add keys to the indexes that are being filled, for one time slice.

    It reads the clock after each key, because one large value can take the whole slice.
    """
    keyspace = context.keyspace
    clock_ns = context.clock_ns
    ends_ns = clock_ns() + SLICE_NS
    database = next((each for each in keyspace.databases if each.indexes.filling), None)
    keyspace.fills_indexes = database is not None  # this job is due while that is set
    try:
        for _ in range(MAX_KEYS_PER_SLICE):
            if database is None or not database.indexes.fill_one(database.store) or clock_ns() > ends_ns:
                return
    except (MemoryError, ObserverError) as error:
        context.stop("an index", error)

"""Frees the keys that FLUSHALL ASYNC or a full sync has discarded, a slice at a time."""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.dataset.keyspace import Keyspace

SLICE_NS = 200_000
KEYS_PER_CLOCK_CHECK = 128


def free_discarded(keyspace: Keyspace, clock_ns: Callable[[], int]) -> bool:
    """Free one slice. Returns whether the time ran out, so that another slice should follow soon."""
    ends_ns = clock_ns() + SLICE_NS
    for keys in keyspace.discarded.copy():
        while keys.free(KEYS_PER_CLOCK_CHECK):
            if clock_ns() > ends_ns:
                return True
        if not keys:
            keyspace.discarded.remove(keys)
    return False

"""Frees flushed keys and large values, a slice at a time."""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.dataset.keyspace import Keyspace

SLICE_NS = 200_000
KEYS_PER_CLOCK_CHECK = 128


class LazyFree:
    """Frees garbage in slices of a fixed time, but at least as much as clients have added since the last."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self._key_count: int | None = None
        """The size of the dataset at the last slice, while there are discarded keys."""

    def run(self, clock_ns: Callable[[], int]) -> bool:
        """Free one slice. Returns whether the time ran out, so that another slice should follow soon."""
        keyspace = self._keyspace
        values = self._keyspace.discarded_values
        if not keyspace.discarded and not values:
            self._key_count = None
            return False
        # Whatever the time, free as much as the data has grown, or garbage could pile up.
        values.keep_up(keyspace.data_bytes)
        ends_ns = clock_ns() + SLICE_NS
        has_keys_left = self._free_keys(clock_ns, ends_ns)
        # A value that a snapshot still holds must not be taken apart yet.
        values.resume(keyspace.held_values)
        while values.free_piece():
            if clock_ns() > ends_ns:
                return True
        return has_keys_left

    def _free_keys(self, clock_ns: Callable[[], int], ends_ns: int) -> bool:
        """Free flushed keys until `ends_ns`, but at least as many as were added since the last slice.

        Returns whether it had to stop early.
        """
        keyspace = self._keyspace
        before = self._key_count
        self._key_count = len(keyspace)
        owed = 0 if before is None else self._key_count - before
        for keys in keyspace.discarded.copy():
            while keys.free(KEYS_PER_CLOCK_CHECK):
                owed -= KEYS_PER_CLOCK_CHECK
                if owed <= 0 and clock_ns() > ends_ns:
                    return True
            if not keys:
                keyspace.discarded.remove(keys)
        return False

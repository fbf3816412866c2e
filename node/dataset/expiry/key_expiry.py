"""An index of keys by expiry. It serves the pure key store, and each database's hashes with field expiry.

With a million keys, resizing a single dict or compacting a single heap would stall all clients for a third of
a second. So each group of slots has its own `ExpiryHeap`, and a heap of groups finds the earliest expiry.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from heapq import heapify, heappop, heappush, heapreplace
from itertools import compress
from math import inf
from random import Random

from shoal.cluster.slots import SLOT_COUNT
from shoal.node.dataset.structures.expiry_heap import ExpiryHeap
from shoal.node.dataset.structures.invariants import ensure

GROUP_SHIFT = 5
GROUP_COUNT = SLOT_COUNT >> GROUP_SHIFT
"""A group is 32 slots, which makes 512 groups.

A dict resizes all at once: 16 ms for 350,000 entries, growing linearly. With 512 tables and 20 million keys,
each holds 40,000 and resizes in 1 ms. More tables would waste memory on small datasets and miss the CPU cache
more often.
"""

ORDER_LIMIT = 4 * GROUP_COUNT
"""The heap of groups is rebuilt, without its stale entries, when it grows beyond this."""


def slots_of_group(group: int) -> range:
    return range(group << GROUP_SHIFT, group + 1 << GROUP_SHIFT)


class ExpiryIndex:
    """Maps keys to their expiry in Unix milliseconds and finds the earliest."""

    __slots__ = ("_order", "_paused", "count", "heaps")
    heap_class = ExpiryHeap

    def __init__(self) -> None:
        self.count = 0
        self.heaps: list[ExpiryHeap | None] = [None] * GROUP_COUNT
        self._order: list[tuple[int, int]] = []
        """A heap of (time, group). Each group has an entry no later than its earliest expiry."""
        self._paused: frozenset[int] = frozenset()
        """The groups that are left out of `_order`."""

    def group_table(self, slot: int) -> Mapping[bytes, int]:
        """Return the expiries of the slot's group. The mapping is valid until the next change."""
        heap = self.heaps[slot >> GROUP_SHIFT]
        return {} if heap is None else heap.at

    def is_due(self, slot: int, key: bytes, now_ms: int) -> bool:
        heap = self.heaps[slot >> GROUP_SHIFT]
        return heap is not None and key in heap.at and heap.at[key] <= now_ms

    def pause(self, slots: Iterable[int]) -> None:
        """Set the slots whose groups `next` and `pop_due` skip, because they are migrating."""
        self._paused = frozenset(slot >> GROUP_SHIFT for slot in slots)
        self._rebuild_order()

    def set(self, slot: int, key: bytes, at_ms: int) -> None:
        """Set a key's expiry. Its group gets a new entry in `_order` if that is now the group's earliest."""
        group = slot >> GROUP_SHIFT
        heap = self.heaps[group]
        if heap is None:
            heap = self.heaps[group] = self.heap_class()
        at = heap.at
        before = len(at)
        is_earliest = heap.set(key, at_ms)
        self.count += len(at) - before
        if is_earliest and group not in self._paused:
            heappush(self._order, (at_ms, group))
            if len(self._order) > ORDER_LIMIT:
                self._rebuild_order()

    def discard(self, slot: int, key: bytes) -> None:
        heap = self.heaps[slot >> GROUP_SHIFT]
        if heap is not None and heap.discard(key):
            self.count -= 1
            if not heap.at:
                self.heaps[slot >> GROUP_SHIFT] = None

    def next(self, until_ms: float = inf) -> tuple[int, bytes] | None:
        """Return the earliest expiry and its key, or None if there is none up to `until_ms`.

        Only stale entries up to `until_ms` are discarded, which spreads that work over time.
        """
        order = self._order
        while order and order[0][0] <= until_ms:
            at_ms, group = order[0]
            found = _next_of(self.heaps[group])
            if found is None:
                heappop(order)
            elif found[0] == at_ms:
                return found
            else:
                heapreplace(order, (found[0], group))
        return None

    def due(self, now_ms: int) -> Iterator[bytes]:
        """Yield the expired keys, in any order. The index must not change meanwhile."""
        for heap in self.heaps:
            if heap is not None and heap.may_have_due(now_ms):
                yield from heap.due(now_ms)

    def pop_due(self, now_ms: int) -> bytes | None:
        """Remove and return an expired key, if there is one."""
        found = self.next(now_ms)
        if found is None:
            return None
        _, group = self._order[0]  # `next` has left the key's group on top
        self.discard(group << GROUP_SHIFT, found[1])
        return found[1]

    def _rebuild_order(self) -> None:
        """Rebuild the heap of groups, with one exact entry for each group that is not paused."""
        nexts = [
            (_next_of(heap), group) for group, heap in enumerate(self.heaps) if group not in self._paused
        ]
        self._order = [(found[0], group) for found, group in nexts if found is not None]
        heapify(self._order)

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the keys. The index must not change meanwhile."""
        for heap in filter(None, self.heaps):
            yield from heap.at

    def values(self) -> Iterator[int]:
        for heap in filter(None, self.heaps):
            yield from heap.at.values()

    def random_keys(self, rng: Random, count: int) -> list[bytes]:
        """Sample up to `count` keys, possibly with repeats. A group's chance grows with its keys."""
        if self.count <= count:
            return list(self)
        heaps = [heap for heap in self.heaps if heap is not None]
        chosen = rng.choices(heaps, [len(heap.at) for heap in heaps], k=count)
        return [name for heap in chosen for name in heap.random_names(rng, 1)]

    def pieces(self) -> list[object]:
        """Return the heaps, so that a dropped index can be freed one heap at a time."""
        return [heap for heap in self.heaps if heap is not None]

    def check(self) -> None:
        """Check that the heap of groups finds the earliest expiry."""
        order = self._order
        first: dict[int, int] = {}
        for at_ms, group in order:
            first[group] = min(at_ms, first.get(group, at_ms))
        in_order = all(order[(index - 1) >> 1] <= order[index] for index in range(1, len(order)))
        ensure(in_order, "the heap of the groups is one: no entry is greater than those below it")
        ensure(len(order) <= ORDER_LIMIT, "the heap of the groups stays short")
        count = 0
        for group in compress(range(GROUP_COUNT), self.heaps):
            heap = self.heaps[group]
            if heap is not None and heap.at:
                heap.check()
                count += len(heap.at)
                is_found = group in self._paused or first.get(group, inf) <= min(heap.at.values())
                ensure(is_found, "the heap knows of each group no later than its soonest moment is")
        ensure(count == self.count, "the keys with a moment are counted")


def _next_of(heap: ExpiryHeap | None) -> tuple[int, bytes] | None:
    return None if heap is None else heap.next()

"""A heap of keys or hash fields ordered by expiry, with lazy deletion."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heapify, heappop, heappush, heapreplace
from random import Random

from shoal.node.dataset.structures.invariants import ensure

SLACK = 100
"""The heap is rebuilt when it has this many more stale entries than live ones."""

DRAWS_PER_NAME = 16


class ExpiryHeap:
    """Maps names to expiries. Updates take O(log n) on average, and finding the earliest takes O(1)."""

    __slots__ = ("_heap", "at")

    def __init__(self) -> None:
        self.at: dict[bytes, int] = {}
        """Each name's expiry in Unix milliseconds. Read-only for callers."""
        self._heap: list[tuple[int, bytes]] = []
        """Each name has an entry no later than its expiry. An entry is stale if it does not match `at`.

        So a later expiry, as for a refreshed session, adds no entry. The top is never stale.
        """

    def set(self, name: bytes, at_ms: int) -> bool:
        """Set a name's expiry. Returns whether it has become earlier than every entry."""
        at = self.at
        heap = self._heap
        old_ms = at.get(name)
        at[name] = at_ms
        if old_ms is not None and old_ms <= at_ms:
            self._correct_top()
            return False
        is_earliest = not heap or at_ms < heap[0][0]
        heappush(heap, (at_ms, name))
        if len(heap) > 2 * len(at) + SLACK:
            self._heap = [(expiry, live) for live, expiry in at.items()]
            heapify(self._heap)
        return is_earliest

    def discard(self, name: bytes) -> bool:
        """Remove a name's expiry. Returns False if it had none."""
        if self.at.pop(name, None) is None:
            return False
        self._correct_top()
        return True

    def _correct_top(self) -> None:
        """Drop or update stale entries until the top of the heap is exact.

        Each change does this. Left to a reader, the work for many heaps could come at once.
        """
        heap = self._heap
        at = self.at
        while heap:
            listed_ms, name = heap[0]
            at_ms = at.get(name)
            if at_ms is None:
                heappop(heap)
            elif at_ms != listed_ms:
                heapreplace(heap, (at_ms, name))
            else:
                break

    def next(self) -> tuple[int, bytes] | None:
        """Return the earliest expiry and its name."""
        return self._heap[0] if self._heap else None

    def count_due(self, now_ms: int) -> int:
        return sum(1 for _ in self.due(now_ms))

    def may_have_due(self, now_ms: int) -> bool:
        return bool(self._heap) and self._heap[0][0] <= now_ms

    def due(self, now_ms: int) -> Iterator[bytes]:
        """Yield the expired names. Visits only the top of the heap, where they are."""
        heap = self._heap
        at = self.at
        due: set[bytes] = set()  # a name can have several entries
        positions = [0]
        while positions:
            position = positions.pop()
            if position < len(heap) and heap[position][0] <= now_ms:
                name = heap[position][1]
                if name in at and at[name] <= now_ms and name not in due:
                    due.add(name)
                    yield name
                positions += (2 * position + 1, 2 * position + 2)

    def random_names(self, rng: Random, count: int) -> list[bytes]:
        """Sample up to `count` names, possibly with repeats. Fast, but not quite uniform.

        Samples come from the heap. At least half of its entries are live, except after many removals.
        """
        heap = self._heap
        at = self.at
        if len(at) <= count:
            return list(at)
        names: list[bytes] = []
        for _ in range(DRAWS_PER_NAME * count):
            name = heap[int(rng.random() * len(heap))][1]
            if name in at:
                names.append(name)
                if len(names) == count:
                    return names
        return names or [next(iter(at))]

    def check(self) -> None:
        """Check that the heap is ordered and holds every expiry."""
        heap = self._heap
        in_order = all(heap[(index - 1) >> 1] <= heap[index] for index in range(1, len(heap)))
        ensure(in_order, "the heap is one: no entry is greater than those below it")
        live = {name for at_ms, name in heap if name in self.at and at_ms <= self.at[name]}
        ensure(len(live) == len(self.at), "the heap holds the moment of every name")
        ensure(not heap or self.at.get(heap[0][1]) == heap[0][0], "the top of the heap is not stale")

    def copy(self) -> ExpiryHeap:
        copy = ExpiryHeap()
        copy.at = dict(self.at)
        copy._heap = list(self._heap)
        return copy

"""Adds up measured keys, and estimates those that were not measured. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from heapq import nlargest
from itertools import compress, takewhile
from operator import itemgetter

from shoal.cli.sizes.prefixes import levels_of, prefix_of

ROWS = 10
"""The length of each ranking."""
_MAX_PREFIXES = 100_000
_OUTLIER_SHARE = 0.01
_STRIDE = 10
_LARGE_FACTOR = 4


def largest_of(keys: Iterable[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
    """Rank keys, each given after its size. A scan or a random draw may have returned one twice."""
    return nlargest(ROWS, {key: (size, key) for size, key in keys}.values())


class Tally:
    """The sums of some measured keys, such as those of one slot. Sizes are in bytes."""

    def __init__(self) -> None:
        self.keys = 0
        self.size = 0
        self.prefix_keys: dict[bytes, float] = {}
        self.prefix_sizes: dict[bytes, float] = {}
        self.is_thinned = False
        self.largest: list[tuple[int, bytes]] = []
        """The largest keys, each after its size, in descending order."""

    def add(self, keys: Sequence[bytes], sizes: Sequence[int], *, thin: bool = False) -> None:
        """Add measured keys. A size of 0 means that the key is gone.

        Finding a key's prefix takes longer than measuring it. With `thin`, only the large keys and every
        tenth of the others go into the prefixes.
        """
        if not all(sizes):
            keys = list(compress(keys, sizes))
            sizes = list(filter(None, sizes))
        if not keys:
            return
        self.keys += len(keys)
        self.size += sum(sizes)
        ordered = sorted(zip(sizes, keys, strict=True), key=itemgetter(0), reverse=True)
        self.largest = largest_of([*self.largest, *ordered[:ROWS]]) if self.largest else ordered[:ROWS]
        if thin and len(ordered) > 2 * _STRIDE:
            self.is_thinned = True
            least_large = _LARGE_FACTOR * ordered[len(ordered) // 2][0]
            large = list(takewhile(lambda pair: pair[0] > least_large, ordered))
            small = ordered[len(large) :]
            self._add_prefixes(large, 1)
            self._add_prefixes(small[self.size % _STRIDE :: _STRIDE], _STRIDE)  # the offset is arbitrary
        else:
            self._add_prefixes(ordered, 1)

    def _add_prefixes(self, keys: Sequence[tuple[int, bytes]], factor: int) -> None:
        counts = self.prefix_keys
        sums = self.prefix_sizes
        for size, key in keys:
            prefix = prefix_of(key)
            counts[prefix] = counts.get(prefix, 0) + factor
            sums[prefix] = sums.get(prefix, 0) + factor * size
        if len(sums) > _MAX_PREFIXES:
            self._merge_small_prefixes()

    def _merge_small_prefixes(self) -> None:
        """Bound the memory for names such as `user:alice:cart`, by counting them under a wider prefix."""
        kept = set(nlargest(_MAX_PREFIXES // 10, self.prefix_sizes, key=self.prefix_sizes.__getitem__))
        small = {prefix: levels_of(prefix)[0] for prefix in self.prefix_sizes.keys() - kept}
        members = Counter(small.values())
        for prefix, wider in small.items():
            target = wider if members[wider] > 1 or wider in kept else b""
            size = self.prefix_sizes.pop(prefix)
            keys = self.prefix_keys.pop(prefix)
            self.prefix_sizes[target] = self.prefix_sizes.get(target, 0) + size
            self.prefix_keys[target] = self.prefix_keys.get(target, 0) + keys


class Estimate:
    """What one database on one node holds, from tallies that each stand for a multiple of their keys.

    A key with over 1% of all measured bytes counts only once. Multiplying it would invent more such keys.
    """

    def __init__(self, measured_size: int) -> None:
        self.measured_keys = 0
        self.keys = 0.0
        self.size = 0.0
        self.is_complete = True
        """Whether every key was measured."""
        self.is_thinned = False
        self.prefix_keys: dict[bytes, float] = {}
        self.prefix_sizes: dict[bytes, float] = {}
        self.slot_keys: dict[int, int] = {}
        self.slot_sizes: dict[int, float] = {}
        self.largest: list[tuple[int, bytes]] = []
        self._outlier_size = measured_size * _OUTLIER_SHARE

    def add(self, tally: Tally, factor: float) -> None:
        self.measured_keys += tally.keys
        self.keys += factor * tally.keys
        self.size += self.scale(tally, factor)
        self.is_complete &= factor == 1
        self.is_thinned |= tally.is_thinned
        self.largest += tally.largest
        for prefix, size in tally.prefix_sizes.items():
            self._count(prefix, factor * tally.prefix_keys[prefix], factor * size)
        for size, key in self._outliers(tally):
            prefix = prefix_of(key)
            if tally.prefix_sizes.get(prefix, 0) >= size:
                self._count(prefix, 0, (1 - factor) * size)

    def scale(self, tally: Tally, factor: float) -> float:
        """Return the size of what a tally stands for."""
        return factor * tally.size + (1 - factor) * sum(size for size, _ in self._outliers(tally))

    def _outliers(self, tally: Tally) -> list[tuple[int, bytes]]:
        return [(size, key) for size, key in tally.largest if size > self._outlier_size]

    def _count(self, prefix: bytes, keys: float, size: float) -> None:
        self.prefix_keys[prefix] = self.prefix_keys.get(prefix, 0) + keys
        self.prefix_sizes[prefix] = self.prefix_sizes.get(prefix, 0) + size

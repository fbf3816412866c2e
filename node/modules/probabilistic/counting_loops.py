# cython: annotation_typing=False
"""The lookups and updates of count-min and top-k sketches.

In the compiled module, `data` and `out` are C pointers. Only the scan of a heap and a merge use them.

A `Block` (`block_loops.py`) is an array of 32-bit words in copy-on-write pages. Except for the last, those
that were never written are all the same object, `_ZEROS`.
"""

import math
from array import array
from operator import itemgetter

from shoal.node.modules import array_casts
from shoal.node.modules.probabilistic import block_loops

_VALUE_OVERHEAD = 112
_NAME_OVERHEAD = 40
_UINT32_MAX = 0xFFFFFFFF
_UINT64_MAX = 0xFFFFFFFFFFFFFFFF
_GOLDEN = 0x9E3779B97F4A7C15
_FIRST_MIX = 0xBF58476D1CE4E5B9
_SECOND_MIX = 0x94D049BB133111EB
_FINGERPRINT_SEED = 1919
_SMALLEST_CHANCE = 2.0**-53
_LARGEST_TERM = 2.0**61
"""Below this, a weighted sum cannot overflow 64 bits."""


def _cell(item: bytes, row: int, width: int) -> int:
    """Return the index of an item's counter or bucket in one row. The row is the seed of the hash."""
    return row * width + block_loops.murmur_32(item, row) % width


class CountMin:
    """A count-min sketch (Cormode and Muthukrishnan, 2005). Its counters stop at 2 ** 32 - 1."""

    __slots__ = ("counters", "depth", "total", "width")

    def __init__(self, width: int, depth: int, total: int) -> None:
        self.width = width
        self.depth = depth
        self.total = total
        self.counters = block_loops.Block(4 * width * depth)

    def memory_bytes(self) -> int:
        return _VALUE_OVERHEAD + self.counters._memory_bytes()

    def count(self, item: bytes) -> int:
        """Estimate an item's count: the least of its counters."""
        least = _UINT32_MAX
        for row in range(self.depth):
            least = min(least, self.counters.word(_cell(item, row, self.width)))
        return least

    def add(self, item: bytes, amount: int) -> int:
        """Add to the item's counter in each row, and return its new count."""
        least = _UINT32_MAX
        for row in range(self.depth):
            cell = _cell(item, row, self.width)
            count = min(self.counters.word(cell) + amount, _UINT32_MAX)
            self.counters.set_word(cell, count)
            least = min(least, count)
        self.total = (self.total + amount) & _UINT64_MAX
        return least

    def set_to_sum(self, sources: list[block_loops.Block], weights: list[int]) -> bool:
        """Set the counters to the weighted sum of `sources`, skipping their empty pages.

        Returns False, and changes nothing, if a counter would overflow or be negative.
        """
        result = block_loops.Block(self.counters.size)
        for start in range(0, result.size, block_loops.PAGE_BYTES):
            used = []
            factors = []
            for index in range(len(sources)):
                source = sources[index]
                if source._page(start) is not block_loops._ZEROS:
                    used.append(source)
                    factors.append(weights[index])
            if used and not _sum_page(result, start, used, factors):
                return False
        self.counters = result
        return True


def _sum_page(
    result: block_loops.Block, start: int, sources: list[block_loops.Block], weights: list[int]
) -> bool:
    """Write the weighted sums of the page at `start` into `result`. Returns False if one is out of range."""
    cells = min(block_loops._IN_PAGE + 1, result.size - start) >> 2
    sums = array("q", [0]) * cells
    totals = array_casts.integers(sums)
    for index in range(len(sources)):
        source = sources[index]
        weight = weights[index]
        page = _checked(source._page(start), cells)
        data = page
        for cell in range(cells):
            count = data[4 * cell + 3]
            count = count << 24 | data[4 * cell + 2] << 16 | data[4 * cell + 1] << 8 | data[4 * cell]
            if math.fabs(totals[cell]) + math.fabs(weight) * count > _LARGEST_TERM:
                return False
            totals[cell] += count * weight
    page = _checked(result._own_page(start), cells)
    out = page
    for cell in range(cells):
        count = totals[cell]
        if count >> 32:  # too large, or negative
            return False
        for place in range(4):
            out[4 * cell + place] = count >> 8 * place & 255
    return True


def _checked(page: bytearray, cells: int) -> bytearray:
    """Return the page if it has so many counters. The C pointers rely on this check."""
    if len(page) != 4 * cells:
        raise ValueError("the sketches differ in size")
    return page


class HeavyKeeper:
    """Finds the most frequent items (Gong et al., 2018).

    Each of the `buckets` and each entry of the min-heap has two words: a fingerprint and a count. A colliding
    item decays a bucket's count by chance. The random numbers follow from `draws`, which is part of the
    value, so that replicas draw the same ones.
    """

    __slots__ = ("buckets", "decay", "depth", "draws", "heap", "name_bytes", "names", "width")

    def __init__(self, k: int, width: int, depth: int, decay: float) -> None:
        self.width = width
        self.depth = depth
        self.decay = decay
        self.buckets = block_loops.Block(8 * width * depth)
        self.heap = block_loops.Block(8 * k)
        self.names: list[bytes | None] = [None] * k
        """The item of each entry of the heap."""
        self.name_bytes = self.draws = 0

    def memory_bytes(self) -> int:
        blocks = self.buckets._memory_bytes() + self.heap._memory_bytes()
        return 2 * _VALUE_OVERHEAD + blocks + 8 * len(self.names) + self.name_bytes

    def set_name(self, entry: int, name: bytes | None) -> None:
        """Set the item of an entry of the heap, and keep `name_bytes` up to date."""
        old = self.names[entry]
        self.names[entry] = name
        self.name_bytes += 0 if name is None else len(name) + _NAME_OVERHEAD
        self.name_bytes -= 0 if old is None else len(old) + _NAME_OVERHEAD

    def ranking(self) -> list[tuple[bytes, int]]:
        """Return the items with their counts, the most frequent first."""
        entries = []
        for entry, name in enumerate(self.names):
            if count := self.heap.word(2 * entry + 1):
                entries.append((name or b"", count))
        entries.sort(key=itemgetter(1), reverse=True)
        return entries

    def contains(self, item: bytes) -> bool:
        return self._entry_of(item, block_loops.murmur_32(item, _FINGERPRINT_SEED)) >= 0

    def count(self, item: bytes) -> int:
        """Estimate an item's count: the greatest among the buckets that have its fingerprint.

        For an item in the heap, a count below the heap's minimum is reported as 0.
        """
        fingerprint = block_loops.murmur_32(item, _FINGERPRINT_SEED)
        most = 0
        for row in range(self.depth):
            cell = _cell(item, row, self.width)
            if self.buckets.word(2 * cell) == fingerprint:
                most = max(most, self.buckets.word(2 * cell + 1))
        return 0 if most < self.heap.word(1) and self._entry_of(item, fingerprint) >= 0 else most

    def add(self, item: bytes, amount: int) -> bytes | None:
        """Count an item, and update the heap if it is among the top k. Returns any item that it expels."""
        fingerprint = block_loops.murmur_32(item, _FINGERPRINT_SEED)
        most = 0
        for row in range(self.depth):
            most = max(most, self._add_to_bucket(_cell(item, row, self.width), fingerprint, amount))
        if most < self.heap.word(1):  # the heap's minimum
            return None
        entry = self._entry_of(item, fingerprint)
        expelled = None
        if entry < 0:
            entry = 0
            expelled = self.names[0]
            self.set_name(0, item)
        self._sink(entry, fingerprint, most)
        return expelled

    def _add_to_bucket(self, cell: int, fingerprint: int, amount: int) -> int:
        """Add `amount` to a bucket, and return the item's count there, or 0 if another item keeps it.

        If another item has it, each unit of `amount` lowers that item's count with the probability
        `decay ** count`. At 0, this item takes the bucket with what is left.
        """
        count = self.buckets.word(2 * cell + 1)
        if count and self.buckets.word(2 * cell) != fingerprint:
            chance = math.pow(self.decay, count)
            while count and amount and chance >= _SMALLEST_CHANCE:
                if self._draw() < chance:
                    count -= 1
                    chance = math.pow(self.decay, count)
                if count:
                    amount -= 1
            if count:
                self.buckets.set_word(2 * cell + 1, count)
                return 0
        count = min(count + amount, _UINT32_MAX)
        self.buckets.set_word(2 * cell, fingerprint)
        self.buckets.set_word(2 * cell + 1, count)
        return count

    def _draw(self) -> float:
        """Return the next random number from 0 to below 1, by SplitMix64 (Steele et al., 2014)."""
        self.draws = (self.draws + 1) & _UINT32_MAX
        state = self.draws * _GOLDEN & _UINT64_MAX
        state = (state ^ state >> 30) * _FIRST_MIX & _UINT64_MAX
        state = (state ^ state >> 27) * _SECOND_MIX & _UINT64_MAX
        return ((state ^ state >> 31) >> 11) * _SMALLEST_CHANCE

    def _entry_of(self, item: bytes, fingerprint: int) -> int:
        """Return the item's index in the heap, or -1.

        It scans page by page from the last entry, and compares the low byte of each fingerprint first.
        """
        end = self.heap.size
        low = fingerprint & 255
        while end:
            start = (end - 1) >> block_loops._PAGE_SHIFT << block_loops._PAGE_SHIFT
            page = self.heap._page(start)
            data = page
            for at in range(len(page) - 8, -1, -8):
                if data[at] == low:
                    entry = (start + at) >> 3
                    if self.heap.word(2 * entry) == fingerprint and self.names[entry] == item:
                        return entry
            end = start
        return -1

    def _sink(self, start: int, fingerprint: int, count: int) -> None:
        """Give the entry `start` of the heap its fingerprint and count, and sift it down.

        As in Redis, only its first step passes an entry with an equal count.
        """
        heap = self.heap
        names = self.names
        entry = start
        while 2 * entry + 1 < len(names):
            child = 2 * entry + 1
            if child + 1 < len(names) and heap.word(2 * child + 1) > heap.word(2 * child + 3):
                child += 1
            below = heap.word(2 * child + 1)
            if below > count or (below == count and entry != start):
                break
            heap.set_word(2 * entry, heap.word(2 * child))
            heap.set_word(2 * entry + 1, below)
            names[entry], names[child] = names[child], names[entry]
            entry = child
        heap.set_word(2 * entry, fingerprint)
        heap.set_word(2 * entry + 1, count)

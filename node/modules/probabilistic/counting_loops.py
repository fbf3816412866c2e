# cython: annotation_typing=False
"""The lookups and updates of count-min and top-k sketches.

In the compiled module, `data` and `out` are C pointers. Only the scan of a heap and a merge use them.
"""

import math
from array import array
from operator import itemgetter

from shoal.node.modules import array_casts
from shoal.node.modules.probabilistic import block_loops

_VALUE_OVERHEAD, _NAME_OVERHEAD = 112, 40
_UINT32_MAX, _UINT64_MAX = 0xFFFFFFFF, 0xFFFFFFFFFFFFFFFF
_GOLDEN, _FIRST_MIX, _SECOND_MIX = 0x9E3779B97F4A7C15, 0xBF58476D1CE4E5B9, 0x94D049BB133111EB
_FINGERPRINT_SEED = 1919
_SMALLEST_CHANCE = 2.0**-53
_LARGEST_TERM = 2.0**61


def _cell(item: bytes, row: int, width: int) -> int:
    return row * width + block_loops.murmur_32(item, row) % width


class CountMin:
    """A count-min sketch (Cormode and Muthukrishnan, 2005). Its counters stop at 2 ** 32 - 1."""

    __slots__ = ("counters", "depth", "total", "width")

    def __init__(self, width: int, depth: int, total: int) -> None:
        self.width, self.depth, self.total = width, depth, total
        self.counters = block_loops.Block(4 * width * depth)

    def memory_bytes(self) -> int:
        return _VALUE_OVERHEAD + self.counters._memory_bytes()

    def count(self, item: bytes) -> int:
        least = _UINT32_MAX
        for row in range(self.depth):
            least = min(least, self.counters.word(_cell(item, row, self.width)))
        return least

    def add(self, item: bytes, amount: int) -> int:
        """Return the new count."""
        least = _UINT32_MAX
        for row in range(self.depth):
            cell = _cell(item, row, self.width)
            count = min(self.counters.word(cell) + amount, _UINT32_MAX)
            self.counters.set_word(cell, count)
            least = min(least, count)
        self.total = self.total + amount & _UINT64_MAX
        return least

    def set_to_sum(self, sources: list[block_loops.Block], weights: list[int]) -> bool:
        """Returns False, and changes nothing, if a counter would overflow or be negative."""
        result = block_loops.Block(self.counters.size)
        for start in range(0, result.size, block_loops.PAGE_BYTES):
            used, factors = [], []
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
    cells = min(block_loops._IN_PAGE + 1, result.size - start) >> 2
    sums = array("q", [0]) * cells
    totals = array_casts.integers(sums)
    for index in range(len(sources)):
        source, weight = sources[index], weights[index]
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
        if count >> 32:
            return False
        for place in range(4):
            out[4 * cell + place] = count >> 8 * place & 255
    return True


def _checked(page: bytearray, cells: int) -> bytearray:
    if len(page) != 4 * cells:
        raise ValueError("the sketches differ in size")
    return page


class HeavyKeeper:
    """Finds the most frequent items (Gong et al., 2018).

    Each of the `buckets` and each entry of the min-heap has two words: a fingerprint and a count. A colliding
    item wears a bucket's count down by chance. The random numbers follow from `draws`, which is part of the
    value, so that replicas draw the same ones.
    """

    __slots__ = ("buckets", "decay", "depth", "draws", "heap", "name_bytes", "names", "width")

    def __init__(self, k: int, width: int, depth: int, decay: float) -> None:
        self.width, self.depth, self.decay = width, depth, decay
        self.buckets, self.heap = block_loops.Block(8 * width * depth), block_loops.Block(8 * k)
        self.names: list[bytes | None] = [None] * k
        self.name_bytes = self.draws = 0

    def memory_bytes(self) -> int:
        blocks = self.buckets._memory_bytes() + self.heap._memory_bytes()
        return 2 * _VALUE_OVERHEAD + blocks + 8 * len(self.names) + self.name_bytes

    def set_name(self, entry: int, name: bytes | None) -> None:
        old, self.names[entry] = self.names[entry], name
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
        fingerprint, most = block_loops.murmur_32(item, _FINGERPRINT_SEED), 0
        for row in range(self.depth):
            cell = _cell(item, row, self.width)
            if self.buckets.word(2 * cell) == fingerprint:
                most = max(most, self.buckets.word(2 * cell + 1))
        return 0 if most < self.heap.word(1) and self._entry_of(item, fingerprint) >= 0 else most

    def add(self, item: bytes, amount: int) -> bytes | None:
        """Return the item that this one pushes out of the heap."""
        fingerprint, most = block_loops.murmur_32(item, _FINGERPRINT_SEED), 0
        for row in range(self.depth):
            most = max(most, self._add_to_bucket(_cell(item, row, self.width), fingerprint, amount))
        if most < self.heap.word(1):
            return None
        entry, expelled = self._entry_of(item, fingerprint), None
        if entry < 0:
            entry, expelled = 0, self.names[0]
            self.set_name(0, item)
        self._sink(entry, fingerprint, most)
        return expelled

    def _add_to_bucket(self, cell: int, fingerprint: int, amount: int) -> int:
        """Return the item's count in the bucket, or 0 if another item keeps it."""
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
        """SplitMix64 (Steele et al., 2014)."""
        self.draws = self.draws + 1 & _UINT32_MAX
        state = self.draws * _GOLDEN & _UINT64_MAX
        state = (state ^ state >> 30) * _FIRST_MIX & _UINT64_MAX
        state = (state ^ state >> 27) * _SECOND_MIX & _UINT64_MAX
        return ((state ^ state >> 31) >> 11) * _SMALLEST_CHANCE

    def _entry_of(self, item: bytes, fingerprint: int) -> int:
        """Look at one byte of each fingerprint first, from the last entry on."""
        end, low = self.heap.size, fingerprint & 255
        while end:
            start = end - 1 >> block_loops._PAGE_SHIFT << block_loops._PAGE_SHIFT
            page = self.heap._page(start)
            data = page
            for at in range(len(page) - 8, -1, -8):
                if data[at] == low:
                    entry = start + at >> 3
                    if self.heap.word(2 * entry) == fingerprint and self.names[entry] == item:
                        return entry
            end = start
        return -1

    def _sink(self, start: int, fingerprint: int, count: int) -> None:
        """Give an entry its count and move it down. As in Redis, only its first step passes an equal one."""
        heap, names, entry = self.heap, self.names, start
        while 2 * entry + 1 < len(names):
            child = 2 * entry + 1
            if child + 1 < len(names) and heap.word(2 * child + 1) > heap.word(2 * child + 3):
                child += 1
            below = heap.word(2 * child + 1)
            if below > count or (below == count and entry != start):
                break
            heap.set_word(2 * entry, heap.word(2 * child))
            heap.set_word(2 * entry + 1, below)
            names[entry], names[child], entry = names[child], names[entry], child
        heap.set_word(2 * entry, fingerprint)
        heap.set_word(2 * entry + 1, count)

# cython: annotation_typing=False
"""The hashes and the updates of the sketches that keep their state in bytes.

Every step matches Redis's, because a sketch that moves between the servers must find its items again.

In the compiled module, `data` is a C pointer. Only the hashes, `Layer` and the scan of a heap use one, and a
layer checks its size when it is created. All other accesses are checked.
"""

import math

PAGE_BYTES = 1 << 15
_PAGE_SHIFT, _IN_PAGE = 15, PAGE_BYTES - 1
ZEROS = _ZEROS = bytearray(PAGE_BYTES)
_NO_PAGES: list[bytearray] = []
_BLOCK_OVERHEAD, _VALUE_OVERHEAD, _NAME_OVERHEAD = 176, 112, 40

_UINT32_MAX, _UINT64_MAX = 0xFFFFFFFF, 0xFFFFFFFFFFFFFFFF
_MULTIPLIER_32, _MULTIPLIER_64 = 0x5BD1E995, 0xC6A4A7935BD1E995
_GOLDEN, _FIRST_MIX, _SECOND_MIX = 0x9E3779B97F4A7C15, 0xBF58476D1CE4E5B9, 0x94D049BB133111EB
_SHORT_HASH_SEED, _FINGERPRINT_SEED = 0x9747B28C, 1919
_SMALLEST_CHANCE = 2.0**-53
_LARGEST_TERM = 2.0**61

LONG_HASHES = _LONG_HASHES = 4
"""An option of a Bloom filter. Only very old ones lack it."""
PRESENT, ADDED, FULL = _PRESENT, _ADDED, _FULL = 0, 1, 2
"""The outcomes of adding an item to a filter."""


def _murmur_32(item: bytes, seed: int) -> int:
    """Austin Appleby's MurmurHash2, which is in the public domain."""
    data, size = item, len(item)
    state, word = (seed ^ size) & _UINT32_MAX, 0
    for at in range(size):
        byte = data[at]
        word |= byte << (at & 3) * 8
        if at & 3 == 3:
            word = word * _MULTIPLIER_32 & _UINT32_MAX
            state = (state * _MULTIPLIER_32 ^ (word ^ word >> 24) * _MULTIPLIER_32) & _UINT32_MAX
            word = 0
    if size & 3:
        state = (state ^ word) * _MULTIPLIER_32 & _UINT32_MAX
    state = (state ^ state >> 13) * _MULTIPLIER_32 & _UINT32_MAX
    return state ^ state >> 15


def _murmur_64(item: bytes, seed: int) -> int:
    """Its variant MurmurHash64A."""
    data, size = item, len(item)
    state, word = seed ^ (size * _MULTIPLIER_64 & _UINT64_MAX), 0
    for at in range(size):
        byte = data[at]
        word |= byte << (at & 7) * 8
        if at & 7 == 7:
            word = word * _MULTIPLIER_64 & _UINT64_MAX
            state = (state ^ (word ^ word >> 47) * _MULTIPLIER_64) * _MULTIPLIER_64 & _UINT64_MAX
            word = 0
    if size & 7:
        state = (state ^ word) * _MULTIPLIER_64 & _UINT64_MAX
    state = (state ^ state >> 47) * _MULTIPLIER_64 & _UINT64_MAX
    return state ^ state >> 47


class Block:
    """A fixed number of bytes in pages, so that a block of gigabytes is quick to create and to copy.

    Blocks share their pages until they write to them. A new block shares one page of zeros. The last page is
    never shared. It has only the size that it needs, and is all that a small block has.
    """

    __slots__ = ("_last", "_owned", "_pages", "size")

    def __init__(self, size: int) -> None:
        count = (size - 1) >> _PAGE_SHIFT
        self.size = size
        self._last = bytearray(size - (count << _PAGE_SHIFT))
        self._pages = [_ZEROS] * count if count else _NO_PAGES
        self._owned = bytearray(count) if count else _ZEROS

    def pages(self) -> list[bytearray]:
        return [*self._pages, self._last]

    def shared_bytes(self) -> int:
        """The memory that writes may still have to allocate."""
        return self._owned.count(0) * PAGE_BYTES if self._pages else 0

    def take(self, pages: list[bytearray]) -> None:
        """Replace the contents. `ZEROS` may be among them."""
        if list(map(len, pages)) != list(map(len, self.pages())):
            raise ValueError("a string has the wrong size")
        self._last = pages[-1][:] if pages[-1] is _ZEROS else pages[-1]
        if self._pages:
            self._pages = pages[:-1]
            self._owned = bytearray([page is not _ZEROS for page in self._pages])

    def copy_from(self, other: "Block") -> None:
        assert other.size == self.size
        self._last = other._last[:]
        if other._pages:
            self._pages = other._pages[:]
            self._owned, other._owned = bytearray(len(self._pages)), bytearray(len(self._pages))

    def read(self, start: int, size: int) -> bytes:
        """Return up to `size` bytes."""
        end, parts = min(start + size, self.size), []
        while start < end:
            at = start & _IN_PAGE
            parts.append(self._page(start)[at : at + end - start])
            start += len(parts[-1])
        return b"".join(parts)

    def write(self, start: int, data: bytes) -> None:
        if not 0 <= start <= self.size - len(data):
            raise IndexError(start)
        done = 0
        while done < len(data):
            at = (start + done) & _IN_PAGE
            part = data[done : done + PAGE_BYTES - at]
            self._own_page(start + done)[at : at + len(part)] = part
            done += len(part)

    def next_used(self, at: int) -> int:
        """Return the first position from `at` on whose byte is not zero, or the size."""
        while at < self.size:
            page = self._page(at)
            if page is _ZEROS:
                at = (at | _IN_PAGE) + 1
            elif page[at & _IN_PAGE]:
                return at
            else:
                at += 1
        return self.size

    def _memory_bytes(self) -> int:
        """It counts the shared pages too, since any write may need them."""
        return _BLOCK_OVERHEAD + self.size + (self.size >> 8)

    def _page(self, at: int) -> bytearray:
        index = at >> _PAGE_SHIFT
        return self._pages[index] if index < len(self._pages) else self._last

    def _own_page(self, at: int) -> bytearray:
        index = at >> _PAGE_SHIFT
        if index < len(self._pages) and not self._owned[index]:
            self._pages[index], self._owned[index] = bytearray(self._pages[index]), 1
        return self._page(at)

    def _byte(self, at: int) -> int:
        return self._page(at)[at & _IN_PAGE]

    def _set_byte(self, at: int, byte: int) -> None:
        self._own_page(at)[at & _IN_PAGE] = byte

    def word(self, index: int) -> int:
        """Return one of the numbers of 32 bits that fill the block."""
        page, at, word = self._page(4 * index), 4 * index & _IN_PAGE, 0
        for place in range(4):
            byte = page[at + place]
            word |= byte << 8 * place
        return word

    def set_word(self, index: int, word: int) -> None:
        page, at = self._own_page(4 * index), 4 * index & _IN_PAGE
        for place in range(4):
            page[at + place] = word >> 8 * place & 255


# --- Bloom filters -------------------------------------------------------------------------------------


class Layer(Block):
    """A Bloom filter of a fixed size. An old one may leave `spare_bits`, or use only 2 ** `exponent` bits."""

    __slots__ = ("capacity", "count", "error", "exponent", "hashes", "older", "spare_bits")

    def __init__(
        self, size: int, bits: int, count: int, error: float, hashes: int, capacity: int, exponent: int
    ) -> None:
        Block.__init__(self, size)
        self.spare_bits, self.count, self.error = 0 if exponent else 8 * size - bits, count, error
        self.hashes, self.capacity, self.exponent = hashes, capacity, exponent
        self.older: Layer | None = None
        if not 0 < self._modulus() <= 8 * size:
            raise ValueError("the number of bits is out of range")

    def _modulus(self) -> int:
        one = 1
        return one << self.exponent if self.exponent else 8 * self.size - self.spare_bits

    def _has(self, hashed: int, step: int, stops_early: bool) -> bool:
        """Without `stops_early`, the processor fetches all bytes at once, if the loop is this short."""
        modulus, found, pages, last = self._modulus(), 1, self._pages, self._last
        for _ in range(self.hashes):
            bit = hashed % modulus
            index = bit >> 3 >> _PAGE_SHIFT
            page = pages[index] if index < len(pages) else last
            data = page
            found &= data[bit >> 3 & _IN_PAGE] >> (bit & 7)
            if stops_early and not found:
                break
            hashed = hashed + step & _UINT64_MAX
        return found == 1

    def _set(self, hashed: int, step: int) -> None:
        modulus = self._modulus()
        for _ in range(self.hashes):
            bit = hashed % modulus
            page = self._own_page(bit >> 3)
            data = page
            data[bit >> 3 & _IN_PAGE] |= 1 << (bit & 7)
            hashed = hashed + step & _UINT64_MAX
        self.count += 1


def _any_has(layer: Layer | None, hashed: int, step: int) -> bool:
    while layer is not None and not layer._has(hashed, step, True):
        layer = layer.older
    return layer is not None


class Bloom:
    """A scalable Bloom filter (Almeida et al., 2007). New items go to the newest layer.

    The layers are linked, because a list would make a filter of the default size a tenth larger.
    """

    __slots__ = ("expansion", "newest", "options")

    def __init__(self, layers: list[Layer], options: int, expansion: int) -> None:
        self.newest, self.options, self.expansion = layers[0], options, expansion
        for layer in layers[1:]:
            self.append(layer)

    def append(self, layer: Layer) -> None:
        layer.older, self.newest = self.newest, layer

    def memory_bytes(self) -> int:
        layer = self.newest
        total = _VALUE_OVERHEAD + layer._memory_bytes()
        while layer.older is not None:
            layer = layer.older
            total += layer._memory_bytes()
        return total

    def contains(self, item: bytes) -> bool:
        hashed = self._hash(item)
        return _any_has(self.newest, hashed, self._step(item, hashed))

    def add(self, item: bytes) -> int:
        hashed = self._hash(item)
        step, layer = self._step(item, hashed), self.newest
        if layer._has(hashed, step, False) or _any_has(layer.older, hashed, step):
            return _PRESENT
        if layer.count >= layer.capacity:
            return _FULL
        layer._set(hashed, step)
        return _ADDED

    def _hash(self, item: bytes) -> int:
        is_long = self.options & _LONG_HASHES
        return _murmur_64(item, _MULTIPLIER_64) if is_long else _murmur_32(item, _SHORT_HASH_SEED)

    def _step(self, item: bytes, hashed: int) -> int:
        return _murmur_64(item, hashed) if self.options & _LONG_HASHES else _murmur_32(item, hashed)


# --- cuckoo filters ------------------------------------------------------------------------------------


def _other_bucket(bucket: int, fingerprint: int) -> int:
    return bucket ^ fingerprint * _MULTIPLIER_32


class Table(Block):
    """Buckets with a byte for each fingerprint, or 0 for a free place. Their number is a power of two."""

    __slots__ = ("bucket_size", "buckets")

    def __init__(self, buckets: int, bucket_size: int) -> None:
        Block.__init__(self, buckets * bucket_size)
        self.buckets, self.bucket_size = buckets, bucket_size

    def _start(self, bucket: int) -> int:
        return (bucket & self.buckets - 1) * self.bucket_size

    def _count(self, bucket: int, fingerprint: int) -> int:
        start, count = self._start(bucket), 0
        end = start + self.bucket_size
        at = self._find(start, end, fingerprint)
        while at < end:
            at, count = self._find(at + 1, end, fingerprint), count + 1
        return count

    def _replace(self, bucket: int, old: int, new: int) -> bool:
        start = self._start(bucket)
        at = self._find(start, start + self.bucket_size, old)
        if at == start + self.bucket_size:
            return False
        self._set_byte(at, new)
        return True

    def _find(self, at: int, end: int, byte: int) -> int:
        """Return the first position of a byte, or `end`. A bucket can lie in two pages."""
        while at < end:
            page, offset = self._page(at), at & ~_IN_PAGE
            for place in range(at - offset, min(end - offset, _IN_PAGE + 1)):
                if page[place] == byte:
                    return offset + place
            at = offset + _IN_PAGE + 1
        return end

    def _put(self, bucket: int, fingerprint: int) -> bool:
        other = _other_bucket(bucket, fingerprint)
        return self._replace(bucket, 0, fingerprint) or self._replace(other, 0, fingerprint)

    def _remove(self, bucket: int, fingerprint: int) -> bool:
        other = _other_bucket(bucket, fingerprint)
        return self._replace(bucket, fingerprint, 0) or self._replace(other, fingerprint, 0)

    def _swap(self, bucket: int, move: int, fingerprint: int) -> int:
        at = self._start(bucket) + move % self.bucket_size
        displaced = self._byte(at)
        self._set_byte(at, fingerprint)
        return displaced

    def _push(self, bucket: int, fingerprint: int, moves: int) -> bool:
        """Make room by moving fingerprints to their other buckets. If that fails, undo all moves."""
        for move in range(moves):
            fingerprint = self._swap(bucket, move, fingerprint)
            bucket = _other_bucket(bucket, fingerprint)
            if self._replace(bucket, 0, fingerprint):
                return True
        for move in range(moves - 1, -1, -1):
            bucket = _other_bucket(bucket, fingerprint)
            fingerprint = self._swap(bucket, move, fingerprint)
        return False


class Cuckoo:
    """A cuckoo filter (Fan et al., 2014) that grows by adding tables, none smaller than the one before."""

    __slots__ = ("deletes", "expansion", "items", "max_iterations", "tables")

    def __init__(
        self, tables: tuple[Table, ...], items: int, deletes: int, max_iterations: int, expansion: int
    ) -> None:
        self.tables, self.items, self.deletes = tables, items, deletes
        self.max_iterations, self.expansion = max_iterations, expansion

    def memory_bytes(self) -> int:
        total = _VALUE_OVERHEAD
        for table in self.tables:
            total += table._memory_bytes()
        return total

    def count(self, item: bytes) -> int:
        bucket, count = _murmur_64(item, 0), 0
        fingerprint = bucket % 255 + 1
        for table in self.tables:
            count += table._count(bucket, fingerprint)
            count += table._count(_other_bucket(bucket, fingerprint), fingerprint)
        return count

    def add(self, item: bytes) -> int:
        bucket = _murmur_64(item, 0)
        fingerprint = bucket % 255 + 1
        for index in range(len(self.tables) - 1, -1, -1):
            table = self.tables[index]
            if table._put(bucket, fingerprint):
                break
        else:
            table = self.tables[-1]
            if not table._push(bucket, fingerprint, self.max_iterations):
                return _FULL
        self.items += 1
        return _ADDED

    def delete(self, item: bytes) -> bool:
        bucket = _murmur_64(item, 0)
        for index in range(len(self.tables) - 1, -1, -1):
            table = self.tables[index]
            if table._remove(bucket, bucket % 255 + 1):
                self.items = max(self.items - 1, 0)
                self.deletes += 1
                if len(self.tables) > 1 and self.deletes > self.items * 0.1:
                    self.compact(False)
                return True
        return False

    def compact(self, is_thorough: bool) -> None:
        """Move fingerprints to older tables, and drop the last tables if that empties them."""
        for index in range(len(self.tables) - 1, 0, -1):
            if not self._drain(index):
                if not is_thorough:
                    break
            elif index == len(self.tables) - 1:
                self.tables = self.tables[:index]
        self.deletes = 0

    def _drain(self, index: int) -> bool:
        table, is_empty = self.tables[index], True
        at = table.next_used(0)
        while at < table.size:
            for before in range(index):
                older = self.tables[before]
                if older._put(at // table.bucket_size, table._byte(at)):
                    table._set_byte(at, 0)
                    break
            else:
                is_empty = False
            at = table.next_used(at + 1)
        return is_empty


# --- counting ------------------------------------------------------------------------------------------


def _cell(item: bytes, row: int, width: int) -> int:
    return row * width + _murmur_32(item, row) % width


class CountMin:
    """A count-min sketch (Cormode and Muthukrishnan, 2005). Its counters stop at 2 ** 32 - 1."""

    __slots__ = ("counters", "depth", "total", "width")

    def __init__(self, width: int, depth: int, total: int) -> None:
        self.width, self.depth, self.total = width, depth, total
        self.counters = Block(4 * width * depth)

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

    def set_to_sum(self, sources: list[Block], weights: list[int]) -> bool:
        """Returns False, and changes nothing, if a counter would overflow or be negative."""
        result = Block(self.counters.size)
        for start in range(0, result.size, PAGE_BYTES):
            used, factors = [], []
            for index in range(len(sources)):
                source = sources[index]
                if source._page(start) is not _ZEROS:
                    used.append(source)
                    factors.append(weights[index])
            if used and not _sum_page(result, start, used, factors):
                return False
        self.counters = result
        return True


def _sum_page(result: Block, start: int, sources: list[Block], weights: list[int]) -> bool:
    for cell in range(start >> 2, min(start + _IN_PAGE + 1, result.size) >> 2):
        total = 0
        for index in range(len(sources)):
            source, weight = sources[index], weights[index]
            count = source.word(cell)
            if math.fabs(total) + math.fabs(weight) * count > _LARGEST_TERM:
                return False
            total += count * weight
        if total >> 32:
            return False
        if total:
            result.set_word(cell, total)
    return True


class HeavyKeeper:
    """Finds the most frequent items (Gong et al., 2018).

    Each of the `buckets` and each entry of the min-heap has two words: a fingerprint and a count. A colliding
    item wears a bucket's count down by chance. The random numbers follow from `draws`, which is part of the
    value, so that replicas draw the same ones.
    """

    __slots__ = ("buckets", "decay", "depth", "draws", "heap", "name_bytes", "names", "width")

    def __init__(self, k: int, width: int, depth: int, decay: float) -> None:
        self.width, self.depth, self.decay = width, depth, decay
        self.buckets, self.heap = Block(8 * width * depth), Block(8 * k)
        self.names: list[bytes | None] = [None] * k
        self.name_bytes = self.draws = 0

    def memory_bytes(self) -> int:
        blocks = self.buckets._memory_bytes() + self.heap._memory_bytes()
        return 2 * _VALUE_OVERHEAD + blocks + 8 * len(self.names) + self.name_bytes

    def set_name(self, entry: int, name: bytes | None) -> None:
        old, self.names[entry] = self.names[entry], name
        self.name_bytes += 0 if name is None else len(name) + _NAME_OVERHEAD
        self.name_bytes -= 0 if old is None else len(old) + _NAME_OVERHEAD

    def contains(self, item: bytes) -> bool:
        return self._entry_of(item, _murmur_32(item, _FINGERPRINT_SEED)) >= 0

    def count(self, item: bytes) -> int:
        fingerprint, most = _murmur_32(item, _FINGERPRINT_SEED), 0
        for row in range(self.depth):
            cell = _cell(item, row, self.width)
            if self.buckets.word(2 * cell) == fingerprint:
                most = max(most, self.buckets.word(2 * cell + 1))
        return 0 if most < self.heap.word(1) and self._entry_of(item, fingerprint) >= 0 else most

    def add(self, item: bytes, amount: int) -> bytes | None:
        """Return the item that this one pushes out of the heap."""
        fingerprint, most = _murmur_32(item, _FINGERPRINT_SEED), 0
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
            start = end - 1 >> _PAGE_SHIFT << _PAGE_SHIFT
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

# cython: annotation_typing=False
"""The lookups and updates of Bloom and cuckoo filters.

In the compiled module, `data` is a C pointer. Only `Layer` has one, and checks its size when it is created.

Layers and tables are `Block`s (`block_loops.py`): bytes in copy-on-write pages. `_page` returns the page of a
position for reading, `_own_page` for writing, and `_IN_PAGE` masks a position to its offset there.
"""

from shoal.node.modules.probabilistic import block_loops

_VALUE_OVERHEAD = 112
_CACHED_BYTES = 256 * 1024
"""A layer of this size stays in the processor's cache."""
_UINT64_MAX = 0xFFFFFFFFFFFFFFFF
_SHORT_HASH_SEED = 0x9747B28C
_LONG_HASH_SEED = 0xC6A4A7935BD1E995
_FINGERPRINT_MIX = 0x5BD1E995

LONG_HASHES = _LONG_HASHES = 4
"""An option of a Bloom filter. Only very old ones lack it."""
PRESENT = _PRESENT = 0
ADDED = _ADDED = 1
FULL = _FULL = 2
"""The outcomes of adding an item to a filter."""


# --- Bloom filters -------------------------------------------------------------------------------------


class Layer(block_loops.Block):
    """A Bloom filter of a fixed size. An old one may leave `spare_bits`, or use only 2 ** `exponent` bits.

    An item has `hashes` bits, by double hashing: at `hashed`, `hashed + step` and so on, modulo the number of
    bits. `count` is the number of items, and `older` the previous layer.
    """

    __slots__ = ("capacity", "count", "error", "exponent", "hashes", "older", "spare_bits")

    def __init__(
        self, size: int, bits: int, count: int, error: float, hashes: int, capacity: int, exponent: int
    ) -> None:
        block_loops.Block.__init__(self, size)
        self.spare_bits = 0 if exponent else 8 * size - bits
        self.count = count
        self.error = error
        self.hashes = hashes
        self.capacity = capacity
        self.exponent = exponent
        self.older: Layer | None = None
        if not 0 < self._modulus() <= 8 * size:
            raise ValueError("the number of bits is out of range")

    def _modulus(self) -> int:
        """Return the number of bits in use."""
        one = 1  # in C, this has 64 bits, unlike a literal
        return one << self.exponent if self.exponent else 8 * self.size - self.spare_bits

    def _probe(self, hashed: int, step: int, stops_early: bool) -> int:
        """Test an item's bits. Returns the number of bits read, negated if the item is absent.

        Without `stops_early`, the processor fetches all bytes at once, if the loop is this short.
        """
        modulus = self._modulus()
        found = 1
        pages = self._pages
        last = self._last
        for done in range(self.hashes):
            bit = hashed % modulus
            index = bit >> 3 >> block_loops._PAGE_SHIFT
            page = pages[index] if index < len(pages) else last
            data = page
            found &= data[bit >> 3 & block_loops._IN_PAGE] >> (bit & 7)
            if stops_early and not found:
                return -done - 1
            hashed = (hashed + step) & _UINT64_MAX
        return self.hashes if found else -self.hashes

    def _set(self, hashed: int, step: int) -> None:
        """Set an item's bits, and count it."""
        modulus = self._modulus()
        for _ in range(self.hashes):
            bit = hashed % modulus
            page = self._own_page(bit >> 3)
            data = page
            data[bit >> 3 & block_loops._IN_PAGE] |= 1 << (bit & 7)
            hashed = (hashed + step) & _UINT64_MAX
        self.count += 1


def _any_has(layer: Layer | None, hashed: int, step: int) -> bool:
    """Whether this layer or an older one has all bits of an item."""
    while layer is not None and layer._probe(hashed, step, True) < 0:
        layer = layer.older
    return layer is not None


class Bloom:
    """A scalable Bloom filter (Almeida et al., 2007). New items go to the newest layer.

    The layers are linked, because a list would make a filter of the default size a tenth larger.
    """

    __slots__ = ("expansion", "newest", "options")

    def __init__(self, layers: list[Layer], options: int, expansion: int) -> None:
        self.newest = layers[0]
        self.options = options
        self.expansion = expansion
        for layer in layers[1:]:
            self.append(layer)

    def append(self, layer: Layer) -> None:
        layer.older = self.newest
        self.newest = layer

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

    def look_up(self, item: bytes) -> tuple[bool, int]:
        """Return whether it has the item, and how many bits were read to find out."""
        hashed = self._hash(item)
        step = self._step(item, hashed)
        layer = self.newest
        total = 0
        while True:
            bits = layer._probe(hashed, step, True)
            total += abs(bits)
            if bits >= 0 or layer.older is None:
                return bits >= 0, total
            layer = layer.older

    def add(self, item: bytes) -> int:
        """Add an item to the newest layer. Returns ADDED, PRESENT if any layer may have it, or FULL."""
        hashed = self._hash(item)
        step = self._step(item, hashed)
        layer = self.newest
        if layer._probe(hashed, step, layer.size <= _CACHED_BYTES) >= 0 or _any_has(
            layer.older, hashed, step
        ):
            return _PRESENT
        if layer.count >= layer.capacity:
            return _FULL
        layer._set(hashed, step)
        return _ADDED

    def add_few(self, items: tuple[bytes, ...], max_writes: int) -> list[bool] | None:
        """Add items, and return whether each is new.

        Returns None, and adds none, unless all fit in the newest layer and set at most `max_writes` bits.
        """
        layer = self.newest
        count = len(items)
        if layer.count + count > layer.capacity or count * layer.hashes > max_writes:
            return None
        return [self.add(item) == _ADDED for item in items]

    def _hash(self, item: bytes) -> int:
        """Return the first of an item's two hashes."""
        is_long = self.options & _LONG_HASHES
        return (
            block_loops.murmur_64(item, _LONG_HASH_SEED)
            if is_long
            else block_loops.murmur_32(item, _SHORT_HASH_SEED)
        )

    def _step(self, item: bytes, hashed: int) -> int:
        """Return the second hash, which is seeded with the first: the distance between the item's bits."""
        return (
            block_loops.murmur_64(item, hashed)
            if self.options & _LONG_HASHES
            else block_loops.murmur_32(item, hashed)
        )


# --- cuckoo filters ------------------------------------------------------------------------------------


def _other_bucket(bucket: int, fingerprint: int) -> int:
    """Return a fingerprint's alternate bucket. Applied to that one, it returns the first again."""
    return bucket ^ fingerprint * _FINGERPRINT_MIX


class Table(block_loops.Block):
    """Buckets with a byte for each fingerprint, or 0 for a free place. Their number is a power of two."""

    __slots__ = ("bucket_size", "buckets")

    def __init__(self, buckets: int, bucket_size: int) -> None:
        block_loops.Block.__init__(self, buckets * bucket_size)
        self.buckets = buckets
        self.bucket_size = bucket_size

    def _start(self, bucket: int) -> int:
        """Return the position of a bucket. `bucket` is a whole hash, of which the low bits count."""
        return (bucket & (self.buckets - 1)) * self.bucket_size

    def _count(self, bucket: int, fingerprint: int) -> int:
        """Return how often one bucket has the fingerprint."""
        start = self._start(bucket)
        count = 0
        end = start + self.bucket_size
        at = self._find(start, end, fingerprint)
        while at < end:
            at = self._find(at + 1, end, fingerprint)
            count += 1
        return count

    def _replace(self, bucket: int, old: int, new: int) -> bool:
        """Replace the first `old` in a bucket with `new`. Returns False if there is none."""
        start = self._start(bucket)
        at = self._find(start, start + self.bucket_size, old)
        if at == start + self.bucket_size:
            return False
        self._set_byte(at, new)
        return True

    def _find(self, at: int, end: int, byte: int) -> int:
        """Return the first position of a byte, or `end`. A bucket can lie in two pages."""
        while at < end:
            page = self._page(at)
            offset = at & ~block_loops._IN_PAGE  # where the page starts
            for place in range(at - offset, min(end - offset, block_loops._IN_PAGE + 1)):
                if page[place] == byte:
                    return offset + place
            at = offset + block_loops._IN_PAGE + 1
        return end

    def _put(self, bucket: int, fingerprint: int) -> bool:
        """Store a fingerprint in a free place of either of its buckets. Returns False if both are full."""
        other = _other_bucket(bucket, fingerprint)
        return self._replace(bucket, 0, fingerprint) or self._replace(other, 0, fingerprint)

    def _remove(self, bucket: int, fingerprint: int) -> bool:
        other = _other_bucket(bucket, fingerprint)
        return self._replace(bucket, fingerprint, 0) or self._replace(other, fingerprint, 0)

    def _swap(self, bucket: int, move: int, fingerprint: int) -> int:
        """Put a fingerprint in the place that the number `move` selects, and return the one it displaces."""
        at = self._start(bucket) + move % self.bucket_size
        displaced = self._byte(at)
        self._set_byte(at, fingerprint)
        return displaced

    def _push(self, bucket: int, fingerprint: int, moves: int) -> bool:
        """Insert a fingerprint by moving up to `moves` others to their alternate buckets.

        If that finds no free place, it undoes all moves and returns False.
        """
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
    """A cuckoo filter (Fan et al., 2014) that grows by adding tables, none smaller than the one before.

    An item's hash selects its first bucket, and gives its fingerprint, from 1 to 255. `deletes` counts the
    deletions since the last compaction.
    """

    __slots__ = ("deletes", "expansion", "items", "max_iterations", "tables")

    def __init__(
        self, tables: tuple[Table, ...], items: int, deletes: int, max_iterations: int, expansion: int
    ) -> None:
        self.tables = tables
        self.items = items
        self.deletes = deletes
        self.max_iterations = max_iterations
        self.expansion = expansion

    def memory_bytes(self) -> int:
        total = _VALUE_OVERHEAD
        for table in self.tables:
            total += table._memory_bytes()
        return total

    def count(self, item: bytes) -> int:
        """Return how often the item's fingerprint is in its two buckets, over all tables."""
        bucket = block_loops.murmur_64(item, 0)
        count = 0
        fingerprint = bucket % 255 + 1
        for table in self.tables:
            count += table._count(bucket, fingerprint)
            count += table._count(_other_bucket(bucket, fingerprint), fingerprint)
        return count

    def add(self, item: bytes) -> int:
        """Add an item to the newest table with room, or make room in the last one. Returns ADDED or FULL."""
        bucket = block_loops.murmur_64(item, 0)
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
        """Remove one copy of the item's fingerprint, if there is one. Many deletions start a compaction."""
        bucket = block_loops.murmur_64(item, 0)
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
        """Move fingerprints to older tables, and drop the last tables if that empties them.

        Without `is_thorough`, it stops at the first table that it cannot empty.
        """
        for index in range(len(self.tables) - 1, 0, -1):
            if not self._drain(index):
                if not is_thorough:
                    break
            elif index == len(self.tables) - 1:
                self.tables = self.tables[:index]
        self.deletes = 0

    def _drain(self, index: int) -> bool:
        """Move a table's fingerprints to older tables that have room. Returns whether it is empty now."""
        table = self.tables[index]
        is_empty = True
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

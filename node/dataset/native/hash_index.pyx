"""A hash index that grows and shrinks in small parts. `hash_index.pxd` has the types and the lookups.

A segment is a table with linear probing and at most 1,024 entries. A small index is one segment. A large one
uses extendible hashing, as `structures/extendible_hashing.py` does: the leading bits of a hash select a
segment from a directory, a full segment is split on the next bit, and small neighbors are joined.

A cell holds an entry's address and its tag, which is the next 16 bits of its hash. Both fit in 64 bits,
because Linux and macOS return addresses of at most 48 bits unless a program asks for more. The tag determines
where probing starts. So a lookup rarely reads a wrong entry, and only a split has to hash keys again.

A scan visits ranges of hashes in ascending order, and its cursor is the start of the next range. No resize
changes a hash, so a scan returns every entry that stays in the index exactly once.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Realloc
from libc.stdint cimport UINT16_MAX
from libc.string cimport memcpy, memset

from shoal.node.dataset.structures.invariants import ensure

cdef extern from "Python.h":
    ctypedef struct PyHash_FuncDef:
        Py_hash_t (*hash)(const void* data, Py_ssize_t size) noexcept

    PyHash_FuncDef* PyHash_GetFuncDef()

cdef enum:
    MAX_SEGMENT_SIZE = 1024
    MAX_CAPACITY = 1280  # a segment is at most four fifths full
    MAX_JOINED_SIZE = 512
    MAX_DEPTH = 32  # a cursor must hold a prefix and a tag
    TAG_COUNT = 65536
    BIN_COUNT = 1024
    TAGS_PER_BIN = 64
    PREFETCH_DISTANCE = 12

cdef PyHash_FuncDef* PYTHON_HASH = PyHash_GetFuncDef()


cdef uint64_t hash_of(Slice key) noexcept:
    """Python's own hash of bytes. Its secret keeps clients from choosing keys that collide."""
    return <uint64_t>PYTHON_HASH.hash(key.data, key.size) << (64 - 8 * sizeof(Py_hash_t))


cdef int insert(HashIndex* index, KeyOf key_of, uint64_t key_hash, void* entry) except -1:
    """Add an entry whose key is not in the index. After a MemoryError, the entries are unchanged."""
    if <uint64_t><uintptr_t>entry >> (64 - TAG_BITS):
        raise MemoryError("this system's addresses have more than 48 bits; set SHOAL_PURE=1")
    cdef Segment* segment = _segment_of(index, key_hash)
    while segment.size == MAX_SEGMENT_SIZE:
        _split(index, key_of, key_hash)
        segment = _segment_of(index, key_hash)
    if 5 * (segment.size + 1) > 4 * segment.capacity and not _resize(segment):
        raise MemoryError
    _place(segment, entry, _tag_of(segment, key_hash))
    index.size += 1
    return 0


cdef void remove(HashIndex* index, uint64_t key_hash, Cell* cell) noexcept:
    """Remove the entry in a cell from `find_cell`. It is neither read nor freed."""
    cdef Segment* segment = _segment_of(index, key_hash)
    _vacate(segment, cell)
    index.size -= 1
    if not index.size:
        release(index)
        return
    if 3 * segment.size + 4 < segment.capacity:
        _resize(segment)  # without memory, it just stays larger
    while index.directory is not NULL and _join(index, key_hash):
        pass


cdef void release(HashIndex* index) noexcept:
    """Empty the index. The entries are neither read nor freed."""
    release_with_entries(index, NULL)


cdef void release_with_entries(HashIndex* index, EntryAction drop) noexcept:
    """Empty the index, and call `drop` for the entries of each segment that no other index uses."""
    cdef Py_ssize_t position = 0
    cdef Segment* segment
    while position < _positions(index):
        segment = _segment_at(index, position)
        position += _span(index, segment)
        if _release_segment(segment, drop) and segment != &index.only:
            PyMem_Free(segment)
    if index.directory is not NULL:
        PyMem_Free(index.directory.segments)
        PyMem_Free(index.directory)
    memset(index, 0, sizeof(HashIndex))


cdef bint _release_segment(Segment* segment, EntryAction drop) noexcept:
    """Returns whether this was its last user. Then only the struct itself is left."""
    if segment.sharers:
        segment.sharers -= 1
        return False
    if drop is not NULL:
        _for_each_entry(segment, drop)
    PyMem_Free(segment.cells)
    return True


cdef int reserve(HashIndex* index, Py_ssize_t size) except -1:
    """Prepare a new index for `size` entries, so that adding them needs no resizes."""
    cdef int depth = 0
    cdef uint64_t prefix, key_hash
    cdef Segment larger
    while size >> depth > MAX_SEGMENT_SIZE * 7 // 8:
        depth += 1
    for prefix in range(<uint64_t>1 << depth):
        key_hash = _first_hash(prefix, depth)
        while _segment_of(index, key_hash).depth < depth:
            _split(index, NULL, key_hash)
        larger = _allocate(size >> depth, depth)
        if larger.cells is NULL:
            raise MemoryError
        PyMem_Free(_segment_of(index, key_hash).cells)
        _segment_of(index, key_hash)[0] = larger
    return 0


# --- copy-on-write -----------------------------------------------------------------------------------


cdef int share(HashIndex* index, HashIndex* copy, EntryAction retain) except -1:
    """Make the new index `copy` use the same segments. Both then need `unshare` before each change."""
    cdef Py_ssize_t position
    if index.directory is NULL:
        _create_directory(index)
    for position in range(_positions(index)):
        if _segment_at(index, position).sharers == UINT16_MAX:
            unshare(index, _first_hash(position, index.directory.depth), retain)
    cdef Directory* directory = <Directory*>PyMem_Calloc(1, sizeof(Directory))
    cdef Segment** segments = <Segment**>PyMem_Calloc(_positions(index), sizeof(Segment*))
    if directory is NULL or segments is NULL:
        PyMem_Free(directory)
        PyMem_Free(segments)
        raise MemoryError
    for position in range(_positions(index)):
        segments[position] = _segment_at(index, position)
        if position % _span(index, segments[position]) == 0:
            segments[position].sharers += 1
    directory[0] = Directory(segments, index.directory.depth, index.directory.deepest)
    copy.size = index.size
    copy.directory = directory
    return 0


cdef int unshare(HashIndex* index, uint64_t key_hash, EntryAction retain) except -1:
    """Copy the segment of this hash if it is shared. Returns whether it did, which invalidates its cells.

    Its entries are then in one more segment, so `retain` is called for each.
    """
    cdef Segment* shared = _segment_of(index, key_hash)
    if not shared.sharers:
        return False
    cdef Segment* segment = <Segment*>PyMem_Calloc(1, sizeof(Segment))
    cdef Cell* cells = <Cell*>PyMem_Calloc(shared.capacity, sizeof(Cell))
    if segment is NULL or cells is NULL:
        PyMem_Free(segment)
        PyMem_Free(cells)
        raise MemoryError
    if shared.size:
        memcpy(cells, shared.cells, shared.capacity * sizeof(Cell))
    segment[0] = Segment(cells, shared.capacity, shared.size, shared.depth, 0)
    shared.sharers -= 1
    _for_each_entry(segment, retain)
    _register(index, segment, _prefix(key_hash, segment.depth))
    return True


@cython.final
@cython.internal
cdef class SharedSegment:
    """Keeps a segment alive, as a copy of its index would."""

    cdef Segment* segment
    cdef EntryAction drop

    def __dealloc__(self):
        if self.segment is not NULL and _release_segment(self.segment, self.drop):
            PyMem_Free(self.segment)


cdef list pieces(HashIndex* index, EntryAction drop):
    """See `ValueType.pieces`. As after `share`, the index needs `unshare` before each change."""
    cdef list found = []
    cdef Py_ssize_t position = 0
    cdef Segment* segment
    cdef SharedSegment piece
    while index.directory is not NULL and position < _positions(index):
        segment = _segment_at(index, position)
        position += _span(index, segment)
        if segment.sharers < UINT16_MAX:
            piece = SharedSegment.__new__(SharedSegment)
            piece.segment = segment
            piece.drop = drop
            segment.sharers += 1
            found.append(piece)
    return found


# --- one segment -------------------------------------------------------------------------------------


cdef Segment _allocate(int size, int depth) noexcept:
    """Return an empty segment with room for more than `size` entries. On failure, its `cells` is NULL."""
    cdef int capacity = min((size * 7 // 4 + 3) & ~1, MAX_CAPACITY)
    return Segment(<Cell*>PyMem_Calloc(capacity, sizeof(Cell)), capacity, 0, depth, 0)


cdef inline void _place(Segment* segment, void* entry, uint16_t tag) noexcept:
    cdef Cell* cell = _home(segment, tag)
    while cell[0]:
        cell = _after(segment, cell)
    cell[0] = tag
    replace(cell, entry)
    segment.size += 1


cdef void _vacate(Segment* segment, Cell* gap) noexcept:
    """Empty a cell, and move later entries back so that no gap separates an entry from its home."""
    cdef Cell* cell = _after(segment, gap)
    while cell[0]:
        if _distance(segment, _home(segment, <uint16_t>cell[0]), cell) >= _distance(segment, gap, cell):
            gap[0] = cell[0]
            gap = cell
        cell = _after(segment, cell)
    gap[0] = 0
    segment.size -= 1


cdef inline Py_ssize_t _distance(const Segment* segment, const Cell* start, const Cell* end) noexcept:
    return end - start if end >= start else end - start + segment.capacity


cdef bint _resize(Segment* segment) noexcept:
    cdef Segment resized = _allocate(segment.size, segment.depth)
    if resized.cells is NULL:
        return False
    _move_entries(segment, &resized, 0)
    segment[0] = resized
    return True


cdef void _move_entries(Segment* source, Segment* target, int last_bit) noexcept:
    """Move all entries and free the cells. In a join, the prefix's last bit becomes the first of each tag."""
    cdef int shift = source.depth - target.depth
    cdef Cell cell
    for cell in source.cells[:source.capacity]:
        if cell:
            _place(target, entry_in(&cell), (last_bit << TAG_BITS | <uint16_t>cell) >> shift)
    PyMem_Free(source.cells)


cdef void _for_each_entry(Segment* segment, EntryAction action) noexcept:
    cdef Cell[MAX_CAPACITY] used
    cdef int count = 0
    cdef Cell cell
    for cell in segment.cells[:segment.capacity]:
        used[count] = cell
        count += cell != 0
    for cell in used[:count]:
        prefetch_memory(entry_in(&cell))
    for cell in used[:count]:
        action(entry_in(&cell))


cdef inline void _prefetch_ahead(const Segment* segment, Py_ssize_t cell) noexcept:
    if cell + PREFETCH_DISTANCE < segment.capacity and segment.cells[cell + PREFETCH_DISTANCE]:
        prefetch_memory(entry_in(segment.cells + cell + PREFETCH_DISTANCE))


# --- the directory -----------------------------------------------------------------------------------


cdef inline Py_ssize_t _positions(const HashIndex* index) noexcept:
    return 1 if index.directory is NULL else <Py_ssize_t>1 << index.directory.depth


cdef inline uint64_t _first_hash(uint64_t prefix, int bits) noexcept:
    return prefix << 1 << (63 - bits)


cdef inline Segment* _segment_at(HashIndex* index, Py_ssize_t position) noexcept:
    return &index.only if index.directory is NULL else index.directory.segments[position]


cdef inline Py_ssize_t _span(const HashIndex* index, const Segment* segment) noexcept:
    """The number of consecutive positions that lead to the segment."""
    return _positions(index) >> segment.depth


cdef void _register(HashIndex* index, Segment* segment, Py_ssize_t prefix) noexcept:
    cdef Py_ssize_t position, span = _span(index, segment)
    for position in range(prefix * span, (prefix + 1) * span):
        index.directory.segments[position] = segment


cdef int _create_directory(HashIndex* index) except -1:
    cdef Directory* directory = <Directory*>PyMem_Calloc(1, sizeof(Directory))
    cdef Segment** segments = <Segment**>PyMem_Calloc(1, sizeof(Segment*))
    cdef Segment* segment = <Segment*>PyMem_Calloc(1, sizeof(Segment))
    if directory is NULL or segments is NULL or segment is NULL:
        PyMem_Free(directory)
        PyMem_Free(segments)
        PyMem_Free(segment)
        raise MemoryError
    segment[0] = index.only
    segments[0] = segment
    directory[0] = Directory(segments, 0, 1)
    index.directory = directory
    return 0


cdef int _double_directory(HashIndex* index) except -1:
    cdef Py_ssize_t position, positions = 2 * _positions(index)
    cdef Segment** segments = NULL
    if index.directory.depth < MAX_DEPTH:
        segments = <Segment**>PyMem_Realloc(index.directory.segments, positions * sizeof(Segment*))
    if segments is NULL:
        raise MemoryError
    for position in reversed(range(positions)):
        segments[position] = segments[position >> 1]
    index.directory[0] = Directory(segments, index.directory.depth + 1, 0)
    return 0


cdef void _halve_directory(HashIndex* index) noexcept:
    cdef Directory* directory = index.directory
    cdef Py_ssize_t position
    directory.depth -= 1
    for position in range(_positions(index)):
        directory.segments[position] = directory.segments[2 * position]
        directory.deepest += directory.segments[position].depth == directory.depth
    cdef void* shorter = PyMem_Realloc(directory.segments, _positions(index) * sizeof(Segment*))
    if shorter is not NULL:
        directory.segments = <Segment**>shorter


cdef int _split(HashIndex* index, KeyOf key_of, uint64_t key_hash) except -1:
    """Split the full segment of this hash."""
    if index.directory is NULL:
        _create_directory(index)
    cdef Segment* segment = _segment_of(index, key_hash)
    if segment.depth == index.directory.depth:
        _double_directory(index)
    cdef Segment[2] halves
    cdef Segment* upper = <Segment*>PyMem_Calloc(1, sizeof(Segment))
    if upper is NULL or not _divide(segment, key_of, halves):
        PyMem_Free(upper)
        raise MemoryError
    PyMem_Free(segment.cells)
    segment[0] = halves[0]
    upper[0] = halves[1]
    _register(index, upper, _prefix(key_hash, upper.depth) | 1)
    if upper.depth == index.directory.depth:
        index.directory.deepest += 2
    return 0


cdef bint _divide(Segment* segment, KeyOf key_of, Segment* halves) noexcept:
    """Fill two new segments, by the first bit of each tag. Returns False if there is no memory."""
    cdef int position, upper_size = 0
    cdef Segment* half
    cdef Cell cell
    for cell in segment.cells[:segment.capacity]:
        upper_size += <uint16_t>cell >> (TAG_BITS - 1)
    halves[0] = _allocate(segment.size - upper_size, segment.depth + 1)
    halves[1] = _allocate(upper_size, segment.depth + 1)
    if halves[0].cells is NULL or halves[1].cells is NULL:
        PyMem_Free(halves[0].cells)
        PyMem_Free(halves[1].cells)
        return False
    for position in range(segment.capacity):
        _prefetch_ahead(segment, position)
        cell = segment.cells[position]
        if cell:
            half = &halves[<uint16_t>cell >> (TAG_BITS - 1)]
            _place(half, entry_in(&cell), _tag_of(half, hash_of(key_of(entry_in(&cell)))))
    return True


cdef bint _join(HashIndex* index, uint64_t key_hash) noexcept:
    """Join the segment of this hash with its neighbor if both are small. Returns whether it did."""
    cdef Segment* segment = _segment_of(index, key_hash)
    if not segment.depth or segment.size > MAX_JOINED_SIZE:
        return False
    cdef Py_ssize_t prefix = _prefix(key_hash, segment.depth)
    cdef Segment* neighbor = _segment_at(index, (prefix ^ 1) * _span(index, segment))
    if neighbor.sharers or neighbor.depth != segment.depth or segment.size + neighbor.size > MAX_JOINED_SIZE:
        return False
    cdef Segment joined = _allocate(segment.size + neighbor.size, segment.depth - 1)
    if joined.cells is NULL:
        return False
    _move_entries(segment, &joined, prefix & 1)
    _move_entries(neighbor, &joined, ~prefix & 1)
    PyMem_Free(neighbor)
    if segment.depth == index.directory.depth:
        index.directory.deepest -= 2
    segment[0] = joined
    _register(index, segment, prefix >> 1)
    while not index.directory.deepest:
        _halve_directory(index)
    return True


# --- visiting entries --------------------------------------------------------------------------------


cdef void* next_entry(HashIndex* index, Walk* walk) noexcept:
    """Return the next entry, or NULL at the end.

    If the index changes during a walk, entries may be skipped or repeated, but the walk stays in bounds. It
    reads no entry, so the caller may free each one and then call `release`.
    """
    cdef Segment* segment
    while walk.segment < _positions(index):
        segment = _segment_at(index, walk.segment)
        while walk.cell < segment.capacity:
            _prefetch_ahead(segment, walk.cell)
            walk.cell += 1
            if segment.cells[walk.cell - 1]:
                return entry_in(segment.cells + walk.cell - 1)
        walk[0] = Walk(walk.segment + _span(index, segment), 0)
    return NULL


cdef int64_t scan(
    HashIndex* index, KeyOf key_of, uint64_t cursor, Py_ssize_t count, Visitor visit, void* context
) except -1:
    """Visit `count` entries or a few more, and return the next cursor, which is 0 at the end.

    The visitor must not change the index.
    """
    cdef Segment* segment
    cdef int first_tag, end_tag, unused_bits
    count = max(count, 1)
    while count > 0 and not cursor >> CURSOR_BITS:
        segment = _segment_of(index, cursor << (64 - CURSOR_BITS))
        unused_bits = CURSOR_BITS - TAG_BITS - segment.depth
        first_tag = <uint16_t>(cursor >> unused_bits)
        end_tag = TAG_COUNT if count >= segment.size else _end_of_range(segment, first_tag, count)
        count -= _visit_range(segment, key_of, cursor, first_tag, end_tag, visit, context)
        cursor = ((cursor >> unused_bits) + end_tag - first_tag) << unused_bits
    return 0 if cursor >> CURSOR_BITS else cursor


cdef int _end_of_range(const Segment* segment, int first_tag, int count) noexcept:
    """Return the end of a range of tags with about `count` entries."""
    cdef uint16_t[BIN_COUNT] histogram
    cdef int position
    cdef Cell cell
    memset(histogram, 0, sizeof(histogram))
    for cell in segment.cells[:segment.capacity]:
        histogram[<uint16_t>cell // TAGS_PER_BIN] += (cell != 0) & (<uint16_t>cell >= first_tag)
    for position in range(first_tag // TAGS_PER_BIN, BIN_COUNT):
        if count <= 0 and histogram[position]:
            return position * TAGS_PER_BIN
        count -= histogram[position]
    return TAG_COUNT


cdef int _visit_range(
    Segment* segment, KeyOf key_of, uint64_t cursor, int first_tag, int end_tag, Visitor visit, void* context
) except -1:
    """Visit the entries in a range of tags, and return their number."""
    cdef Cell[MAX_CAPACITY] chosen
    cdef int count = 0, visited = 0
    cdef Cell cell
    for cell in segment.cells[:segment.capacity]:  # has no branch, because the CPU could not predict it
        chosen[count] = cell
        count += (cell != 0) & (<uint16_t>cell >= first_tag) & (<uint16_t>cell < end_tag)
    for cell in chosen[:count]:
        prefetch_memory(entry_in(&cell))
    for cell in chosen[:count]:
        # After a join, the cursor may be in the middle of the first tag.
        if <uint16_t>cell > first_tag or cursor_of(hash_of(key_of(entry_in(&cell)))) >= cursor:
            visit(entry_in(&cell), context)
            visited += 1
    return visited


cdef void* random_entry(HashIndex* index, uint64_t* random_state) noexcept:
    """Return a uniformly random entry, or NULL if there is none.

    Each try picks every cell of every segment with the same probability. A try without a hit is repeated.
    """
    cdef uint64_t bits, cells = _segment_at(index, 0).capacity if _positions(index) == 1 else MAX_CAPACITY
    cdef Py_ssize_t position, cell
    cdef Segment* segment
    while index.size:
        bits = next_random(random_state)
        position = bits & (_positions(index) - 1)
        cell = (bits >> 32) * cells >> 32
        segment = _segment_at(index, position)
        if not position & (_span(index, segment) - 1) and cell < segment.capacity and segment.cells[cell]:
            return entry_in(segment.cells + cell)
    return NULL


cdef void prefetch_random_cell(HashIndex* index, uint64_t random_state) noexcept:
    """Start loading the cell that `random_entry` tries first with this state, if the index is small."""
    if index.directory is NULL:
        prefetch_memory(index.only.cells + ((next_random(&random_state) >> 32) * index.only.capacity >> 32))


cdef int check(HashIndex* index, KeyOf key_of) except -1:
    """Raise InvariantError if an invariant is broken."""
    cdef Py_ssize_t position, span, size = 0, deepest = 0
    cdef Segment* segment
    for position in range(_positions(index)):
        segment = _segment_at(index, position)
        span = _span(index, segment)
        ensure(span > 0, "no segment is deeper than the directory")
        ensure(segment == _segment_at(index, position - position % span), "a prefix leads to one segment")
        if position % span == 0:
            _check_segment(index, key_of, segment)
            size += segment.size
            deepest += span == 1
    ensure(size == index.size, "the size of an index is that of all its segments")
    ensure(index.directory is NULL or deepest == index.directory.deepest, "the deepest segments are counted")
    return 0


cdef int _check_segment(HashIndex* index, KeyOf key_of, Segment* segment) except -1:
    cdef int position, used = 0, found = 0
    cdef Slice key
    ensure(5 * segment.size <= 4 * segment.capacity, "a segment is at most four fifths full")
    for position in range(segment.capacity):
        if segment.cells[position]:
            key = key_of(entry_in(segment.cells + position))
            used += 1
            found += find_cell(index, key_of, hash_of(key), key) == segment.cells + position
    ensure(used == segment.size, "the entries of a segment are counted")
    ensure(found == used, "each key leads to its own entry")
    return 0

# A hash index of entries that the caller owns. `hash_index.pyx` explains the layout.
#
# The index stores only pointers. Functions that need an entry's key take a `KeyOf`, and `key_hash` is always
# `hash_of(key)`. A `Cell*` is valid until the next `insert` or `remove`.

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint64_t, uintptr_t

from shoal.node.resp.native.buffer cimport Slice, equals

cdef extern from *:
    """
    /* GCC removes calls to a function that only prefetches. The empty assembly counts as an effect. */
    #define prefetch_memory(address) do { __builtin_prefetch(address); __asm__ volatile(""); } while (0)
    """
    void prefetch_memory(const void* address) noexcept

cdef enum:
    TAG_BITS = 16
    CURSOR_BITS = 48

ctypedef uint64_t Cell  # an entry's address followed by its tag, or 0
ctypedef Slice (*KeyOf)(const void* entry) noexcept
ctypedef int (*Visitor)(void* entry, void* context) except -1
ctypedef void (*EntryAction)(void* entry) noexcept


cdef struct Segment:
    Cell* cells
    uint16_t capacity, size
    uint8_t depth  # the number of leading hash bits that its entries share
    uint16_t sharers  # the number of other indexes that use it


cdef struct Directory:
    Segment** segments  # by the first `depth` bits of a hash
    int depth
    Py_ssize_t deepest  # the number of segments that use all of these bits


cdef struct HashIndex:
    # All zeros is an empty index. It may be moved by assignment. Its owner calls `release`.
    Py_ssize_t size
    Directory* directory  # NULL while `only` holds all entries
    Segment only


cdef struct Walk:
    # The state of `next_entry`. All zeros is the start.
    Py_ssize_t segment, cell


cdef uint64_t hash_of(Slice key) noexcept
cdef int insert(HashIndex* index, KeyOf key_of, uint64_t key_hash, void* entry) except -1
cdef void remove(HashIndex* index, uint64_t key_hash, Cell* cell) noexcept
cdef void release(HashIndex* index) noexcept
cdef int reserve(HashIndex* index, Py_ssize_t size) except -1
cdef int share(HashIndex* index, HashIndex* copy, EntryAction retain) except -1
cdef int unshare(HashIndex* index, uint64_t key_hash, EntryAction retain) except -1
cdef void release_with_entries(HashIndex* index, EntryAction drop) noexcept
cdef list pieces(HashIndex* index, EntryAction drop)
cdef void* next_entry(HashIndex* index, Walk* walk) noexcept
cdef int64_t scan(
    HashIndex* index, KeyOf key_of, uint64_t cursor, Py_ssize_t count, Visitor visit, void* context
) except -1
cdef void* random_entry(HashIndex* index, uint64_t* random_state) noexcept
cdef void prefetch_random_cell(HashIndex* index, uint64_t random_state) noexcept
cdef int check(HashIndex* index, KeyOf key_of) except -1


cdef inline Cell* find_cell(HashIndex* index, KeyOf key_of, uint64_t key_hash, Slice key) noexcept:
    """Return the cell of the entry with this key, or NULL."""
    cdef Segment* segment = _segment_of(index, key_hash)
    if not segment.size:
        return NULL
    cdef uint16_t tag = _tag_of(segment, key_hash)
    cdef Cell* cell = _home(segment, tag)
    while cell[0]:
        if <uint16_t>cell[0] == tag and equals(key_of(entry_in(cell)), key):
            return cell
        cell = _after(segment, cell)
    return NULL


cdef inline void* find(HashIndex* index, KeyOf key_of, uint64_t key_hash, Slice key) noexcept:
    """Return the entry with this key, or NULL."""
    cdef Cell* cell = find_cell(index, key_of, key_hash, key)
    return NULL if cell is NULL else entry_in(cell)


cdef inline void* entry_in(const Cell* cell) noexcept:
    return <void*><uintptr_t>(cell[0] >> TAG_BITS)


cdef inline void replace(Cell* cell, void* entry) noexcept:
    """Point a cell at another entry with the same key."""
    cell[0] = <Cell><uintptr_t>entry << TAG_BITS | <uint16_t>cell[0]


cdef inline uint64_t cursor_of(uint64_t key_hash) noexcept:
    """A scan has passed a key once its cursor is greater than this."""
    return key_hash >> (64 - CURSOR_BITS)


cdef inline void prefetch_cell(HashIndex* index, uint64_t key_hash) noexcept:
    """Start loading a key's cell. Call this for several keys, and then `prefetch_entry` for each."""
    cdef Segment* segment = _segment_of(index, key_hash)
    if segment.size:
        prefetch_memory(_home(segment, _tag_of(segment, key_hash)))


cdef inline void prefetch_entry(HashIndex* index, uint64_t key_hash) noexcept:
    """Start loading the beginning of the entry that probably has this hash."""
    cdef Segment* segment = _segment_of(index, key_hash)
    if not segment.size:
        return
    cdef uint16_t tag = _tag_of(segment, key_hash)
    cdef Cell* cell = _home(segment, tag)
    while cell[0] and <uint16_t>cell[0] != tag:
        cell = _after(segment, cell)
    if cell[0]:
        prefetch_memory(entry_in(cell))
        prefetch_memory(<char*>entry_in(cell) + 47)  # a small entry may span two cache lines


cdef inline uint64_t next_random(uint64_t* state) noexcept:
    """SplitMix64. Any value is a good seed, such as `rng.getrandbits(64)`."""
    state[0] += 0x9E3779B97F4A7C15ULL
    cdef uint64_t bits = (state[0] ^ state[0] >> 30) * 0xBF58476D1CE4E5B9ULL
    bits = (bits ^ bits >> 27) * 0x94D049BB133111EBULL
    return bits ^ bits >> 31


cdef inline Segment* _segment_of(HashIndex* index, uint64_t key_hash) noexcept:
    if index.directory is NULL:
        return &index.only
    return index.directory.segments[_prefix(key_hash, index.directory.depth)]


cdef inline Py_ssize_t _prefix(uint64_t key_hash, int bits) noexcept:
    return key_hash >> 1 >> (63 - bits)  # a single shift by 64 would be undefined


cdef inline uint16_t _tag_of(const Segment* segment, uint64_t key_hash) noexcept:
    return key_hash << segment.depth >> (64 - TAG_BITS)


cdef inline Cell* _home(const Segment* segment, uint16_t tag) noexcept:
    """Where probing starts. The factor spreads adjacent tags, which a copy in scan order inserts together."""
    return segment.cells + (<size_t><uint16_t>(tag * 40503U) * segment.capacity >> TAG_BITS)


cdef inline Cell* _after(const Segment* segment, Cell* cell) noexcept:
    return segment.cells if cell + 1 == segment.cells + segment.capacity else cell + 1

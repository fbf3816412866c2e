"""A large hash or set: a hash index with one allocation per key.

A copy shares the segments of the index. A write copies the segment that it changes, but not the entries in
it. So entries count the segments that point to them, and a new value gets a new entry.
"""

from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Malloc
from libc.stdint cimport uint8_t, uint32_t

from shoal.node.dataset.native cimport hash_index, table_layout as layout
from shoal.node.dataset.native.allocation cimport INDEX_BYTES_PER_ENTRY, allocated
from shoal.node.dataset.native.hash_index cimport Cell, Walk, entry_in, find_cell, hash_of
from shoal.node.dataset.native.table_layout cimport Encoded, payload_size

from shoal.node.dataset.structures.invariants import ensure


cdef packed struct Entry:
    # The two payloads follow. The key is never stored as a number, because the index reads it in place.
    uint32_t references
    uint8_t key_header, value_header


cdef struct Visit:
    PairVisitor visitor
    void* context


cdef IndexedTable* create(Py_ssize_t expected_size) except NULL:
    cdef IndexedTable* table = _allocate()
    try:
        hash_index.reserve(&table.index, expected_size)
    except MemoryError:
        destroy(table)
        raise
    return table


cdef IndexedTable* copy(IndexedTable* table) except NULL:
    cdef IndexedTable* result = _allocate()
    try:
        hash_index.share(&table.index, &result.index, _retain)
    except MemoryError:
        destroy(result)
        raise
    result.entry_bytes = table.entry_bytes
    return result


cdef IndexedTable* _allocate() except NULL:
    cdef IndexedTable* table = <IndexedTable*>PyMem_Calloc(1, sizeof(IndexedTable))
    if table is NULL:
        raise MemoryError
    return table


cdef void destroy(IndexedTable* table) noexcept:
    hash_index.release_with_entries(&table.index, _drop)
    PyMem_Free(table)


cdef list pieces(IndexedTable* table):
    return hash_index.pieces(&table.index, _drop)


# --- reading -----------------------------------------------------------------------------------------


cdef bint find(IndexedTable* table, Slice key, Text* value, Digits* digits) noexcept:
    cdef Entry* entry = <Entry*>hash_index.find(&table.index, _key_of, hash_of(key), key)
    if entry is not NULL:
        value[0] = _read_value(entry, digits)
    return entry is not NULL


cdef Text random_key(IndexedTable* table, uint64_t seed) noexcept:
    """The table must not be empty."""
    return _read_key(<Entry*>hash_index.random_entry(&table.index, &seed))


cdef int64_t scan(
    IndexedTable* table, uint64_t cursor, Py_ssize_t count, PairVisitor visit, void* context
) except -1:
    cdef Visit outer = Visit(visit, context)
    return hash_index.scan(&table.index, _key_of, cursor, count, _visit_entry, &outer)


cdef int _visit_entry(void* entry, void* context) except -1:
    cdef Visit* visit = <Visit*>context
    cdef Digits digits
    return visit.visitor(_read_key(<Entry*>entry), _read_value(<Entry*>entry, &digits), visit.context)


cdef Py_ssize_t memory_bytes(IndexedTable* table) noexcept:
    return sizeof(IndexedTable) + table.index.size * INDEX_BYTES_PER_ENTRY + table.entry_bytes


cdef int check(IndexedTable* table) except -1:
    hash_index.check(&table.index, _key_of)
    cdef Walk walk = Walk(0, 0)
    cdef Py_ssize_t _, total = 0
    for _ in range(table.index.size):
        total += _entry_bytes(<Entry*>hash_index.next_entry(&table.index, &walk))
    ensure(total == table.entry_bytes, "the bytes of all entries are counted")
    return 0


# --- changing ----------------------------------------------------------------------------------------


cdef int put(IndexedTable* table, Text key, Text value) except -1:
    """Add or replace, and return whether the key is new."""
    cdef uint64_t key_hash = hash_of(key.slice)
    hash_index.unshare(&table.index, key_hash, _retain)
    cdef Cell* cell = find_cell(&table.index, _key_of, key_hash, key.slice)
    if cell is not NULL and value.slice.size == (<Entry*>entry_in(cell)).value_header == 0:
        return False  # both values are empty, as always in a set
    cdef Entry* entry = _new_entry(layout.encode_text(key), layout.encode(value))
    if cell is NULL:
        try:
            hash_index.insert(&table.index, _key_of, key_hash, entry)
        except MemoryError:
            _drop(entry)
            raise
    else:
        _drop_from(table, <Entry*>entry_in(cell))
        hash_index.replace(cell, entry)
    table.entry_bytes += _entry_bytes(entry)
    return cell is NULL


cdef int discard(IndexedTable* table, Slice key) except -1:
    cdef uint64_t key_hash = hash_of(key)
    cdef Cell* cell = find_cell(&table.index, _key_of, key_hash, key)
    if cell is NULL:
        return False
    if hash_index.unshare(&table.index, key_hash, _retain):
        cell = find_cell(&table.index, _key_of, key_hash, key)
    cdef Entry* entry = <Entry*>entry_in(cell)
    hash_index.remove(&table.index, key_hash, cell)
    _drop_from(table, entry)
    return True


cdef inline void _drop_from(IndexedTable* table, Entry* entry) noexcept:
    table.entry_bytes -= _entry_bytes(entry)
    _drop(entry)


# --- entries -----------------------------------------------------------------------------------------


cdef Entry* _new_entry(Encoded key, Encoded value) except NULL:
    cdef size_t size = sizeof(Entry) + payload_size(key.header) + payload_size(value.header)
    cdef Entry* entry = <Entry*>PyMem_Malloc(size)
    if entry is NULL:
        raise MemoryError
    entry[0] = Entry(1, key.header, value.header)
    layout.store(_key_payload(entry), key)
    layout.store(_value_payload(entry), value)
    return entry


cdef void _retain(void* entry) noexcept:
    (<Entry*>entry).references += 1


cdef void _drop(void* address) noexcept:
    cdef Entry* entry = <Entry*>address
    entry.references -= 1
    if not entry.references:
        layout.forget(entry.key_header, _key_payload(entry))
        layout.forget(entry.value_header, _value_payload(entry))
        PyMem_Free(entry)


cdef inline Slice _key_of(const void* entry) noexcept:
    return _read_key(<Entry*>entry).slice


cdef inline Text _read_key(Entry* entry) noexcept:
    return layout.decode_text(entry.key_header, _key_payload(entry))


cdef inline Text _read_value(Entry* entry, Digits* digits) noexcept:
    return layout.decode(entry.value_header, _value_payload(entry), digits)


cdef inline char* _key_payload(Entry* entry) noexcept:
    return <char*>(entry + 1)


cdef inline char* _value_payload(Entry* entry) noexcept:
    return _key_payload(entry) + payload_size(entry.key_header)


cdef inline Py_ssize_t _entry_bytes(Entry* entry) noexcept:
    return (
        allocated(sizeof(Entry) + payload_size(entry.key_header) + payload_size(entry.value_header))
        + layout.referred_bytes(entry.key_header, _key_payload(entry))
        + layout.referred_bytes(entry.value_header, _value_payload(entry))
    )

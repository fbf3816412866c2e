# The contents of a hash or set. A table starts packed, becomes indexed when it is full, and stays indexed.

from libc.stdint cimport int64_t, uint64_t

from shoal.node.dataset.native cimport indexed_table, packed_table
from shoal.node.dataset.native.table_layout cimport (
    MAX_INLINE_BYTES, Digits, IndexedTable, PairVisitor, TableData, Text, text_of
)
from shoal.node.resp.native.buffer cimport Slice, to_bytes

cdef enum:
    # The order of a scan depends on its count. HKEYS, HVALS and HGETALL must agree, so they all use this one.
    BATCH_SIZE = 256


cdef inline Py_ssize_t size(TableData* table) noexcept:
    return table.storage.indexed.index.size if table.is_indexed else table.packed_size


cdef inline bint find(TableData* table, Slice key, Text* value, Digits* digits) noexcept:
    """Return whether the key exists, and if so, set `value`."""
    if table.is_indexed:
        return indexed_table.find(table.storage.indexed, key, value, digits)
    return packed_table.find(table, key, value, digits)


cdef inline bint contains(TableData* table, Slice key) noexcept:
    cdef Text value
    cdef Digits digits
    return find(table, key, &value, &digits)


cdef inline Text random_key(TableData* table, double fraction, Digits* digits) noexcept:
    """`fraction` is a result of `random()`. The table must not be empty."""
    if table.is_indexed:
        return indexed_table.random_key(table.storage.indexed, <uint64_t>(fraction * (1ULL << 53)))
    return packed_table.key_at(table, <Py_ssize_t>(fraction * table.packed_size), digits)


cdef inline int64_t scan(
    TableData* table, uint64_t cursor, Py_ssize_t count, PairVisitor visit, void* context
) except -1:
    """Visit about `count` keys, or all of a packed table, and return the next cursor."""
    if table.is_indexed:
        return indexed_table.scan(table.storage.indexed, cursor, count, visit, context)
    packed_table.visit_all(table, visit, context)
    return 0


cdef inline int put(TableData* table, Text key, Text value, Py_ssize_t keys_to_come) except -1:
    """Add or replace, and return whether the key is new.

    The strings must not be borrowed from this table. `keys_to_come` is a hint for the size of a new index.
    """
    cdef bytes long_key, long_value
    if key.slice.size > MAX_INLINE_BYTES:
        long_key = to_object(key)
        key = text_of(long_key)
    if value.slice.size > MAX_INLINE_BYTES:
        long_value = to_object(value)
        value = text_of(long_value)
    if table.packed_size == packed_table.MAX_SIZE and not contains(table, key.slice):
        _build_index(table, table.packed_size + 1 + keys_to_come)
    if table.is_indexed:
        return indexed_table.put(table.storage.indexed, key, value)
    return packed_table.put(table, key, value)


cdef inline int _build_index(TableData* table, Py_ssize_t expected_size) except -1:
    cdef IndexedTable* indexed = indexed_table.create(expected_size)
    try:
        packed_table.visit_all(table, _put_into, indexed)
    except BaseException:
        indexed_table.destroy(indexed)
        raise
    packed_table.release(table)
    table.storage.indexed, table.is_indexed = indexed, True
    return 0


cdef inline int _put_into(Text key, Text value, void* indexed) except -1:
    return indexed_table.put(<IndexedTable*>indexed, key, value)


cdef inline int discard(TableData* table, Slice key) except -1:
    """Remove a key, which may be borrowed from this table, and return whether it existed."""
    if table.is_indexed:
        return indexed_table.discard(table.storage.indexed, key)
    return packed_table.discard(table, key)


cdef inline int copy(TableData* table, TableData* target) except -1:
    """Replace the contents of another table of the same kind."""
    clear(target)
    if not table.is_indexed:
        return packed_table.copy(table, target)
    target.storage.indexed = indexed_table.copy(table.storage.indexed)
    target.is_indexed = True
    return 0


cdef inline void clear(TableData* table) noexcept:
    if table.is_indexed:
        indexed_table.destroy(table.storage.indexed)
        table.storage.block, table.is_indexed = NULL, False
    else:
        packed_table.release(table)


cdef inline Py_ssize_t memory_bytes(TableData* table) noexcept:
    if table.is_indexed:
        return indexed_table.memory_bytes(table.storage.indexed)
    return packed_table.memory_bytes(table)


cdef inline int check(TableData* table) except -1:
    return indexed_table.check(table.storage.indexed) if table.is_indexed else packed_table.check(table)


cdef inline bytes to_object(Text text):
    return to_bytes(text.slice) if text.owner is NULL else <bytes>text.owner

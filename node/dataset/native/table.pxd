# The contents of a hash or set. A table starts packed, becomes indexed when it is full, and stays indexed.
# A small set is an array of integers until it gets another kind of member.

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from shoal.node.dataset.native cimport indexed_table, integer_table, packed_table
from shoal.node.dataset.native.allocation cimport allocated
from shoal.node.dataset.native.table_layout cimport (
    INDEXED, INTEGERS, MAX_INLINE_BYTES, PACKED, Digits, IndexedTable, PairVisitor, TableData, Text, borrow,
    no_text, text_of
)
from shoal.node.resp.native.buffer cimport Slice, parse_integer, to_bytes

cdef enum:
    # The order of a scan depends on its count. HKEYS, HVALS and HGETALL must agree, so they all use this one.
    BATCH_SIZE = 256


cdef inline Py_ssize_t size(TableData* table) noexcept:
    return table.storage.indexed.index.size if table.form == INDEXED else table.packed_size


cdef inline bint find(TableData* table, Slice key, Text* value, Digits* digits) noexcept:
    """Return whether the key exists, and if so, set `value`."""
    if table.form == INDEXED:
        return indexed_table.find(table.storage.indexed, key, value, digits)
    if table.form == INTEGERS:
        value[0] = no_text()
        return integer_table.position_of(table, key) >= 0
    return packed_table.find(table, key, value, digits)


cdef inline bint contains(TableData* table, Slice key) noexcept:
    cdef Text value
    cdef Digits digits
    return find(table, key, &value, &digits)


cdef inline Text random_key(TableData* table, double fraction, Digits* digits) noexcept:
    """`fraction` is a result of `random()`. The table must not be empty."""
    if table.form == INDEXED:
        return indexed_table.random_key(table.storage.indexed, <uint64_t>(fraction * (1ULL << 53)))
    cdef Py_ssize_t position = <Py_ssize_t>(fraction * table.packed_size)
    if table.form == INTEGERS:
        return integer_table.key_at(table, position, digits)
    return packed_table.key_at(table, position, digits)


cdef inline int64_t scan(
    TableData* table, uint64_t cursor, Py_ssize_t count, PairVisitor visit, void* context
) except -1:
    """Visit about `count` keys, or all of a small table, and return the next cursor."""
    if table.form == INDEXED:
        return indexed_table.scan(table.storage.indexed, cursor, count, visit, context)
    if table.form == INTEGERS:
        integer_table.visit_all(table, visit, context)
    else:
        packed_table.visit_all(table, visit, context)
    return 0


cdef inline int put(TableData* table, Text key, Text value, Py_ssize_t keys_to_come) except -1:
    """Add or replace, and return whether the key is new.

    The strings must not be borrowed from this table. `keys_to_come` is a hint for the size of a new index.
    """
    cdef bytes long_key, long_value
    cdef int64_t number = 0
    if key.slice.size > MAX_INLINE_BYTES:
        long_key = to_object(key)
        key = text_of(long_key)
    if value.slice.size > MAX_INLINE_BYTES:
        long_value = to_object(value)
        value = text_of(long_value)
    if table.packed_size == packed_table.MAX_SIZE and not contains(table, key.slice):
        _build_index(table, table.packed_size + 1 + keys_to_come)
    if table.form == INDEXED:
        return indexed_table.put(table.storage.indexed, key, value)
    cdef bint is_empty_set = not table.packed_size and not table.has_values
    if (table.form == INTEGERS or is_empty_set) and parse_integer(key.slice, &number):
        return integer_table.add(table, number)
    if table.form == INTEGERS:
        _pack(table)
    return packed_table.put(table, key, value)


cdef inline bint fill(TableData* table, const Slice* strings, Py_ssize_t size) except -1:
    """Put `size` keys into a new table, in a hash each with its value. Returns False if one repeats."""
    cdef Py_ssize_t index, longest = 0, step = 1 + table.has_values
    cdef int64_t number = 0
    for index in range(size * step):
        longest = max(longest, strings[index].size)
    if 0 < size <= packed_table.MAX_SIZE and longest <= MAX_INLINE_BYTES:
        if table.has_values or not parse_integer(strings[0], &number):
            return packed_table.fill(table, strings, size)
    cdef Text value = no_text()
    for index in range(size):
        if table.has_values:
            value = borrow(strings[2 * index + 1])
        if not put(table, borrow(strings[index * step]), value, size - index - 1):
            return False
    return True


cdef inline int _pack(TableData* table) except -1:
    cdef TableData packed
    memset(&packed, 0, sizeof(packed))
    try:
        integer_table.visit_all(table, _put_into_packed, &packed)
    except BaseException:
        clear(&packed)
        raise
    clear(table)
    table[0] = packed
    return 0


cdef inline int _put_into_packed(Text key, Text value, void* packed) except -1:
    return packed_table.put(<TableData*>packed, key, value)


cdef inline int _build_index(TableData* table, Py_ssize_t expected_size) except -1:
    cdef IndexedTable* indexed = indexed_table.create(expected_size)
    try:
        scan(table, 0, 0, _put_into_indexed, indexed)
    except BaseException:
        indexed_table.destroy(indexed)
        raise
    clear(table)
    table.storage.indexed = indexed
    table.form = INDEXED
    return 0


cdef inline int _put_into_indexed(Text key, Text value, void* indexed) except -1:
    return indexed_table.put(<IndexedTable*>indexed, key, value)


cdef inline int discard(TableData* table, Slice key) except -1:
    """Remove a key, which may be borrowed from this table, and return whether it existed."""
    if table.form == INDEXED:
        return indexed_table.discard(table.storage.indexed, key)
    if table.form == INTEGERS:
        return integer_table.discard(table, key)
    return packed_table.discard(table, key)


cdef inline int copy(TableData* table, TableData* target) except -1:
    """Replace the contents of another table of the same kind."""
    clear(target)
    if table.form == INTEGERS:
        return integer_table.copy(table, target)
    if table.form == PACKED:
        return packed_table.copy(table, target)
    target.storage.indexed = indexed_table.copy(table.storage.indexed)
    target.form = INDEXED
    return 0


cdef inline list pieces(TableData* table):
    return indexed_table.pieces(table.storage.indexed) if table.form == INDEXED else []


cdef inline void clear(TableData* table) noexcept:
    if table.form == INDEXED:
        indexed_table.destroy(table.storage.indexed)
        table.storage.block = NULL
        table.form = PACKED
    elif table.form == INTEGERS:
        integer_table.release(table)
    else:
        packed_table.release(table)


cdef inline Py_ssize_t memory_bytes(TableData* table) noexcept:
    if table.form == INDEXED:
        return indexed_table.memory_bytes(table.storage.indexed)
    return allocated(table.payload_bytes) if table.form == INTEGERS else packed_table.memory_bytes(table)


cdef inline int check(TableData* table) except -1:
    if table.form == INDEXED:
        return indexed_table.check(table.storage.indexed)
    return integer_table.check(table) if table.form == INTEGERS else packed_table.check(table)


cdef inline bytes to_object(Text text):
    return to_bytes(text.slice) if text.owner is NULL else <bytes>text.owner

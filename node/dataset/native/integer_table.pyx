"""A small set of integers as an array, in insertion order.

All numbers have the same width of 1 to 8 bytes, in little-endian two's complement. So they need no headers.
The array is widened when a number does not fit, and it is never empty.
"""

from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc
from libc.stdint cimport int8_t, uint8_t, uint64_t
from libc.string cimport memchr, memcpy, memmove

from shoal.node.dataset.native.table_layout cimport INTEGERS, PACKED, borrow, no_text
from shoal.node.resp.native.buffer cimport format_integer, parse_integer

from shoal.node.dataset.structures.invariants import ensure


cdef Py_ssize_t position_of(TableData* table, Slice key) noexcept:
    """Returns -1 if the key is missing."""
    cdef int64_t number = 0
    return _position(table, number) if parse_integer(key, &number) else -1


cdef Text key_at(TableData* table, Py_ssize_t position, Digits* digits) noexcept:
    return borrow(format_integer(digits.space, _load(table.storage.block, position, _width(table))))


cdef int visit_all(TableData* table, PairVisitor visit, void* context) except -1:
    cdef Py_ssize_t position
    cdef Digits digits
    for position in range(table.packed_size):
        visit(key_at(table, position, &digits), no_text(), context)
    return 0


cdef int add(TableData* table, int64_t number) except -1:
    """Return whether the number is new. The table may also be an empty packed set."""
    cdef Py_ssize_t position, size = table.packed_size
    if size and _position(table, number) >= 0:
        return False
    cdef int old_width = _width(table) if size else 1, width = old_width
    while <uint64_t>(~number if number < 0 else number) >> (8 * width - 1):
        width += 1
    cdef char* block = <char*>PyMem_Realloc(table.storage.block, (size + 1) * width)
    if block is NULL:
        raise MemoryError
    if width != old_width:
        for position in reversed(range(size)):
            _store(block, position, width, _load(block, position, old_width))
    _store(block, size, width, number)
    table.storage.block = block
    table.form = INTEGERS
    table.packed_size = size + 1
    table.payload_bytes = (size + 1) * width
    return True


cdef bint discard(TableData* table, Slice key) noexcept:
    cdef Py_ssize_t width = _width(table), offset = position_of(table, key) * width
    cdef char* block = table.storage.block
    if offset < 0:
        return False
    if table.packed_size == 1:
        release(table)
        return True
    table.packed_size -= 1
    table.payload_bytes -= width
    memmove(block + offset, block + offset + width, table.payload_bytes - offset)
    block = <char*>PyMem_Realloc(block, table.payload_bytes)
    if block is not NULL:  # a block that cannot shrink just stays larger
        table.storage.block = block
    return True


cdef int copy(TableData* table, TableData* target) except -1:
    """Fill a new table."""
    cdef void* block = PyMem_Malloc(table.payload_bytes)
    if block is NULL:
        raise MemoryError
    target[0] = table[0]
    target.storage.block = <char*>memcpy(block, table.storage.block, table.payload_bytes)
    return 0


cdef void release(TableData* table) noexcept:
    PyMem_Free(table.storage.block)
    table.storage.block = NULL
    table.form = PACKED
    table.payload_bytes = table.packed_size = 0


cdef int check(TableData* table) except -1:
    cdef Py_ssize_t position, reachable = 0
    ensure(table.packed_size > 0, "an empty set is packed")
    ensure(table.payload_bytes % table.packed_size == 0, "all numbers have the same width")
    for position in range(table.packed_size):
        reachable += _position(table, _load(table.storage.block, position, _width(table))) == position
    ensure(reachable == table.packed_size, "each number leads to its own position")
    return 0


cdef inline Py_ssize_t _position(TableData* table, int64_t number) noexcept:
    """`memchr` skips the numbers that lack the lowest byte of this one."""
    cdef unsigned int width = _width(table), position = 0
    cdef char* block = table.storage.block
    cdef void* match
    while position < table.packed_size:
        match = memchr(block + position * width, <uint8_t>number, table.payload_bytes - position * width)
        if match is NULL:
            break
        position = <unsigned int>(<char*>match - block) // width
        if _load(block, position, width) == number:
            return position
        position += 1
    return -1


cdef inline int _width(TableData* table) noexcept:
    return table.payload_bytes // table.packed_size


cdef inline int64_t _load(const char* block, Py_ssize_t position, int width) noexcept:
    cdef const char* start = block + position * width
    cdef int64_t number = <int8_t>start[width - 1]
    cdef int index
    for index in reversed(range(width - 1)):
        number = number * 256 + <uint8_t>start[index]
    return number


cdef inline void _store(char* block, Py_ssize_t position, int width, int64_t number) noexcept:
    cdef int index
    for index in range(width):
        block[position * width + index] = <char>(<uint64_t>number >> (8 * index))

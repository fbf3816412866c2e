# Byte strings without Python objects: a Slice borrows its bytes, and a Buffer owns them.

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memcmp, memcpy, strlen

cdef enum:
    MAX_INTEGER_BYTES = 20


cdef struct Slice:
    const char* data
    Py_ssize_t size


cdef struct Buffer:
    # All zeros is an empty buffer. Its owner calls `release`.
    char* data
    Py_ssize_t size
    Py_ssize_t capacity


cdef inline Slice slice_of(bytes text) noexcept:
    """Valid while `text` lives. It must not be None."""
    return Slice(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))


cdef inline Slice literal(const char* text) noexcept:
    return Slice(text, strlen(text))


cdef inline bytes to_bytes(Slice text):
    return PyBytes_FromStringAndSize(text.data, text.size)


cdef inline bint equals(Slice first, Slice second) noexcept:
    return first.size == second.size and memcmp(first.data, second.data, first.size) == 0


cdef inline bint is_keyword(Slice text, const char* keyword) noexcept:
    """Compare with a word of lowercase letters, ignoring case."""
    cdef Py_ssize_t index
    if <size_t>text.size != strlen(keyword):
        return False
    for index in range(text.size):
        if text.data[index] | 0x20 != keyword[index]:
            return False
    return True


cdef inline bint parse_integer(Slice text, int64_t* number) noexcept:
    """Read a 64-bit integer in the one spelling that `format_integer` produces."""
    cdef bint is_negative = text.size > 0 and text.data[0] == c'-'
    cdef uint64_t magnitude = 0
    cdef Py_ssize_t index
    if not 0 < text.size - is_negative <= 19 or (text.data[is_negative] == c'0' and text.size > 1):
        return False
    for index in range(is_negative, text.size):
        if not c'0' <= text.data[index] <= c'9':
            return False
        magnitude = magnitude * 10 + (text.data[index] - c'0')
    if magnitude - is_negative > <uint64_t>INT64_MAX:
        return False
    number[0] = <int64_t>(-magnitude if is_negative else magnitude)
    return True


cdef inline Slice format_integer(char* space, int64_t number) noexcept:
    """Write a number at the start of `space`, which has room for MAX_INTEGER_BYTES."""
    cdef uint64_t magnitude = -<uint64_t>number if number < 0 else <uint64_t>number
    cdef uint64_t rest = magnitude
    cdef Py_ssize_t index, first = number < 0, size = first + 1
    while rest >= 10:
        rest //= 10
        size += 1
    space[0] = c'-'
    for index in range(size - 1, first - 1, -1):
        space[index] = c'0' + magnitude % 10
        magnitude //= 10
    return Slice(space, size)


cdef inline char* reserve(Buffer* buffer, Py_ssize_t size) except NULL:
    """Make room for `size` more bytes and return where they start. The caller advances `buffer.size`."""
    if size >= buffer.capacity - buffer.size:
        _grow(buffer, max(2 * buffer.capacity, buffer.size + size + 256))
    return buffer.data + buffer.size


cdef inline int _grow(Buffer* buffer, Py_ssize_t capacity) except -1:
    cdef char* data = <char*>PyMem_Realloc(buffer.data, capacity)
    if data is NULL:
        raise MemoryError
    buffer.data = data
    buffer.capacity = capacity
    return 0


cdef inline int append(Buffer* buffer, Slice text) except -1:
    memcpy(reserve(buffer, text.size), text.data, text.size)
    buffer.size += text.size
    return 0


cdef inline Slice contents(const Buffer* buffer) noexcept:
    """Valid until the buffer changes."""
    return Slice(buffer.data, buffer.size)


cdef inline void release(Buffer* buffer) noexcept:
    PyMem_Free(buffer.data)
    buffer[0] = Buffer(NULL, 0, 0)

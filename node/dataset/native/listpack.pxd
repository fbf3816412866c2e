# Appends listpack elements to a buffer. `structures/listpack.py` describes the format.

from libc.stdint cimport UINT32_MAX, int64_t, uint64_t

from shoal.node.resp.native.buffer cimport Buffer, Slice, append, parse_integer, reserve


cdef inline int integer_bytes(int64_t number) noexcept:
    """The size of the whole element."""
    cdef int width
    if -4096 <= number < 4096:
        return 2 if 0 <= number < 128 else 3
    for width in range(2, 5):
        if number >> (8 * width - 1) in (0, -1):
            return width + 2
    return 10


cdef inline int append_integer(Buffer* out, int64_t number) except -1:
    cdef int size = integer_bytes(number)
    if size == 2:
        _append_bytes(out, number, 1)
    elif size == 3:
        _append_bytes(out, 0xC0 | (number >> 8 & 0x1F), 1)
        _append_bytes(out, number, 1)
    else:
        _append_bytes(out, 0xF0 + min(size - 3, 4), 1)
        _append_bytes(out, number, size - 2)
    return _append_bytes(out, size - 1, 1)


cdef inline int append_text(Buffer* out, Slice text) except -1:
    cdef Py_ssize_t start = out.size
    cdef int64_t number
    if parse_integer(text, &number):
        return append_integer(out, number)
    if text.size < 64:
        _append_bytes(out, 0x80 | text.size, 1)
    elif text.size < 4096:
        _append_bytes(out, 0xE0 | text.size >> 8, 1)
        _append_bytes(out, text.size, 1)
    elif <uint64_t>text.size <= UINT32_MAX:
        _append_bytes(out, 0xF0, 1)
        _append_bytes(out, text.size, 4)
    else:
        raise OverflowError("the string is too long for a listpack")
    append(out, text)
    return _append_back_length(out, out.size - start)


cdef inline int _append_back_length(Buffer* out, uint64_t size) except -1:
    if size < 128:
        return _append_bytes(out, size, 1)
    _append_back_length(out, size >> 7)
    return _append_bytes(out, size | 128, 1)


cdef inline int _append_bytes(Buffer* out, uint64_t number, int count) except -1:
    """Append the low bytes of a number, the lowest first."""
    cdef char* space = reserve(out, count)
    cdef int index
    for index in range(count):
        space[index] = <char>(number >> 8 * index)
    out.size += count
    return 0

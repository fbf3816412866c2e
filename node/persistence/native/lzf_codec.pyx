"""Writes and reads the instructions of LZF (see `lzf.py`). `persistence/lzf_codec.py` has the same functions.

The compressor is greedy. A table holds the last position of each hash of three bytes. It starts empty for
each string, because `module_encoding.py` compresses a page twice and needs the same result.
"""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.string cimport memcmp, memcpy, memset

from shoal.node.resp.native.buffer cimport Buffer, Slice, release, reserve, slice_of, to_bytes

from shoal.node.persistence.errors import RdbError

MIN_COMPRESSED_BYTES = 21

cdef enum:
    MAX_LITERAL_BYTES = 32
    MIN_COPY_BYTES = 3
    MIN_LONG_COPY_BYTES = 9
    MAX_COPY_BYTES = 264
    LONG_COPY = 0xE0  # the top bits of a copy that has a byte for its length
    WINDOW_BYTES = 8192

cdef enum:
    MIN_SLOTS = 1 << 9
    MAX_SLOTS = 1 << 14
    MISSES_PER_SKIP = 128  # the search skips more and more bytes while it finds nothing
    MAX_SKIPPED_BYTES = 6
    LONG_CALL_BYTES = 1 << 20


# --- writing ---------------------------------------------------------------------------------------------


def compress(data, Py_ssize_t max_size, /):
    return _compressed(data, max_size) if max_size >= 0 else None


def compress_part(data, /):
    cdef Py_ssize_t size = len(data)
    return _compressed(data, size + size // MAX_LITERAL_BYTES + 1)


cdef bytes _compressed(data, Py_ssize_t capacity):
    cdef Buffer out = Buffer(NULL, 0, 0)
    cdef Py_buffer view
    PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
    cdef Slice text = Slice(<const char*>view.buf, view.len)
    try:
        reserve(&out, capacity)
        if text.size < LONG_CALL_BYTES:
            out.size = compress_into(text, out.data, capacity)
        else:
            with nogil:  # lets other threads run
                out.size = compress_into(text, out.data, capacity)
        return None if out.size < 0 else to_bytes(Slice(out.data, out.size))
    finally:
        release(&out)
        PyBuffer_Release(&view)


cdef Py_ssize_t compress_into(Slice text, char* space, Py_ssize_t capacity) noexcept nogil:
    # A slot has the low 16 bits of a position. So even an unused or outdated one points into the text.
    cdef uint16_t[MAX_SLOTS] positions
    cdef Py_ssize_t slot, distance, length, slots = MIN_SLOTS, at = 1, done = 0, size = 0
    cdef Py_ssize_t last = text.size - 4
    cdef const char* data = text.data
    cdef uint32_t triple
    while slots < MAX_SLOTS and slots < 4 * text.size:
        slots *= 2
    memset(positions, 0, slots * sizeof(uint16_t))
    while at <= last:
        triple = _triple(data + at)
        slot = _slot(triple, slots)
        distance = <uint16_t>(at - positions[slot])
        positions[slot] = <uint16_t>at
        if _triple(data + at - distance) != triple or not 0 < distance <= WINDOW_BYTES:
            at += 1
            if at - done >= MISSES_PER_SKIP:
                at += min((at - done) // MISSES_PER_SKIP, <Py_ssize_t>MAX_SKIPPED_BYTES)
            continue
        length = _match_length(data + at, distance, min(text.size - at, <Py_ssize_t>MAX_COPY_BYTES))
        size = _write_literals(text, done, at, space, size, capacity)
        if size < 0 or size + 2 + (length >= MIN_LONG_COPY_BYTES) > capacity:
            return -1
        size += _write_copy(space + size, distance, length)
        at += length
        done = at
        if at <= last:
            positions[_slot(_triple(data + at - 2), slots)] = <uint16_t>(at - 2)
            positions[_slot(_triple(data + at - 1), slots)] = <uint16_t>(at - 1)
    return _write_literals(text, done, text.size, space, size, capacity)


cdef inline uint32_t _triple(const char* data) noexcept nogil:
    """The first three of four readable bytes."""
    cdef uint32_t word, mask
    memcpy(&word, data, 4)
    memcpy(&mask, b"\xff\xff\xff\0", 4)  # in either byte order
    return word & mask


cdef inline Py_ssize_t _slot(uint32_t triple, Py_ssize_t slots) noexcept nogil:
    return <uint32_t>(triple * 0x9E3779B1U) >> 18 & slots - 1


cdef inline Py_ssize_t _match_length(const char* data, Py_ssize_t distance, Py_ssize_t limit) noexcept nogil:
    cdef Py_ssize_t length = MIN_COPY_BYTES
    while length + 8 <= limit and memcmp(data + length, data + length - distance, 8) == 0:
        length += 8
    while length < limit and data[length] == data[length - distance]:
        length += 1
    return length


cdef inline Py_ssize_t _write_literals(
    Slice text, Py_ssize_t start, Py_ssize_t end, char* space, Py_ssize_t size, Py_ssize_t capacity
) noexcept nogil:
    """Append a range of the text to the `size` bytes in `space`. Returns the new size, or -1."""
    cdef Py_ssize_t length
    if size + end - start + (end - start + MAX_LITERAL_BYTES - 1) // MAX_LITERAL_BYTES > capacity:
        return -1
    while start < end:
        length = min(end - start, <Py_ssize_t>MAX_LITERAL_BYTES)
        space[size] = <char>(length - 1)
        size += 1
        _copy_literal(space + size, text.data + start, length, min(capacity - size, text.size - start))
        size += length
        start += length
    return size


cdef inline int _write_copy(char* space, Py_ssize_t distance, Py_ssize_t length) noexcept nogil:
    distance -= 1
    if length < MIN_LONG_COPY_BYTES:
        space[0] = <char>((length - 2) << 5 | distance >> 8)
        space[1] = <char>distance
        return 2
    space[0] = <char>(LONG_COPY | distance >> 8)
    space[1] = <char>(length - MIN_LONG_COPY_BYTES)
    space[2] = <char>distance
    return 3


cdef inline void _copy_literal(char* to, const char* text, Py_ssize_t length, Py_ssize_t room) noexcept nogil:
    """Both sides have at least `room` bytes."""
    if room >= MAX_LITERAL_BYTES:  # a fixed size is faster
        memcpy(to, text, MAX_LITERAL_BYTES)
    else:
        memcpy(to, text, length)


# --- reading ---------------------------------------------------------------------------------------------


def expand(bytes data not None, bytes window not None, /):
    cdef Slice rest = slice_of(data), before = slice_of(window)
    cdef Py_ssize_t size, capacity = before.size + rest.size * MAX_EXPANSION
    cdef Buffer out = Buffer(NULL, 0, 0)
    memcpy(reserve(&out, capacity), before.data, before.size)
    size = _expand(&rest, out.data, before.size, capacity)
    try:
        if size < 0:
            raise RdbError("compressed string copies from before its beginning")
        return to_bytes(Slice(out.data + before.size, size - before.size)), len(data) - rest.size
    finally:
        release(&out)


cdef bint decompress_into(Slice packed, char* space, Py_ssize_t size) noexcept:
    return _expand(&packed, space, 0, size) == size and not packed.size


cdef Py_ssize_t _expand(Slice* packed, char* space, Py_ssize_t size, Py_ssize_t capacity) noexcept:
    """Take all whole instructions from `packed`, and append their output to the `size` bytes in `space`.

    Returns the new size, or -1 if an instruction reaches outside the space.
    """
    cdef const char* data = packed.data
    cdef Py_ssize_t control, used, length, distance, left = packed.size
    while left:
        control = <uint8_t>data[0]
        if control < MAX_LITERAL_BYTES:
            length = control + 1
            used = control + 2
            if used > left:
                break
            if length > capacity - size:
                return -1
            _copy_literal(space + size, data + 1, length, min(capacity - size, left - 1))
        else:
            used = 2 if control < LONG_COPY else 3
            if used > left:
                break
            length = (control >> 5) + 2 if control < LONG_COPY else <uint8_t>data[1] + MIN_LONG_COPY_BYTES
            distance = ((control & 31) << 8) + <uint8_t>data[used - 1] + 1
            if distance > size or length > capacity - size:
                return -1
            _copy_back(space + size, distance, length, capacity - size)
        size += length
        data += used
        left -= used
    packed[0] = Slice(data, left)
    return size


cdef inline void _copy_back(char* to, Py_ssize_t distance, Py_ssize_t length, Py_ssize_t room) noexcept:
    cdef Py_ssize_t index
    cdef char previous
    if distance >= 16 and length + 16 <= room:
        for index in range(0, length, 16):
            memcpy(to + index, to + index - distance, 16)
    elif distance == 1 and length + 16 <= room:
        previous = to[-1]
        for index in range(0, length, 16):
            memset(to + index, previous, 16)
    else:
        for index in range(length):
            to[index] = to[index - distance]

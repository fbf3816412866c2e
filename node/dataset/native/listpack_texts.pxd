# Reads a listpack's element without creating an object. `algorithms/listpack_loops.py` has the reference.

from libc.stdint cimport uint8_t

from shoal.node.dataset.native.listpack_loops cimport _head_bytes, _integer, _is_text, _size
from shoal.node.resp.native.buffer cimport Slice, format_integer


cdef inline Slice text_at(const uint8_t* packed, Py_ssize_t at, char* space) noexcept:
    """The element must have been checked. A number is written to `space`, which has MAX_INTEGER_BYTES."""
    if not _is_text(packed[at]):
        return format_integer(space, _integer(packed, at))
    cdef int head = _head_bytes(packed[at])
    return Slice(<const char*>packed + at + head, _size(packed, at) - head)

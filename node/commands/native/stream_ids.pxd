# Reads and writes the common spellings of stream ids. `types/stream_ids.py` handles the others.

from cpython.long cimport PyLong_AsUnsignedLongLongMask
from libc.stdint cimport UINT64_MAX, int64_t, uint64_t
from libc.string cimport memchr

from shoal.node.dataset.native.stream_append cimport MAX_ID_BYTES, EntryId, format_id, join_id
from shoal.node.resp.native.buffer cimport Buffer, Slice, parse_integer
from shoal.node.resp.native.writer cimport write_bulk


cdef inline object parse_id(Slice text, bint is_end):
    """Read `ms-seq` or `ms`. Returns None for any other form."""
    cdef const char* dash = <const char*>memchr(text.data, c'-', text.size)
    cdef int64_t milliseconds, sequence = 0
    if dash is not NULL:
        if not parse_integer(Slice(dash + 1, text.data + text.size - dash - 1), &sequence) or sequence < 0:
            return None
        text.size = dash - text.data
    if not parse_integer(text, &milliseconds):
        return None
    return join_id(EntryId(milliseconds, UINT64_MAX if is_end and dash is NULL else <uint64_t>sequence))


cdef inline int write_id(Buffer* out, entry_id) except -1:
    cdef char[MAX_ID_BYTES] space
    return write_bulk(out, format_id(space, EntryId(entry_id >> 64, PyLong_AsUnsignedLongLongMask(entry_id))))

# Reads and writes the common spellings of stream ids. `types/stream_ids.py` handles the others.

from libc.stdint cimport UINT64_MAX, int64_t, uint64_t
from libc.string cimport memchr

from shoal.node.dataset.native.stream_append cimport MAX_ID_BYTES, EntryId, format_id, join_id, split_id
from shoal.node.resp.native.buffer cimport Buffer, Slice, equals, literal, parse_integer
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


cdef inline list parse_ids(const Slice* texts, int count):
    """Read ids until a text is not one."""
    cdef list ids = []
    while len(ids) < count and (entry_id := parse_id(texts[len(ids)], False)) is not None:
        ids.append(entry_id)
    return ids


cdef inline object parse_bound(Slice text, bint is_end):
    """`parse_id` for a range, which also has `-`, `+` and `(`."""
    if equals(text, literal(b"-")):
        return 0
    if equals(text, literal(b"+")):
        return greatest_id()
    if not text.size or text.data[0] != c'(':
        return parse_id(text, is_end)
    bound = parse_id(Slice(text.data + 1, text.size - 1), is_end)
    if bound is None or (is_end and not bound):
        return None
    return bound - 1 if is_end else bound + 1


cdef inline object greatest_id():
    return 0xFFFFFFFFFFFFFFFF_FFFFFFFFFFFFFFFF


cdef inline int write_id(Buffer* out, entry_id) except -1:
    cdef char[MAX_ID_BYTES] space
    return write_bulk(out, format_id(space, split_id(entry_id)))

# Finds the entries of a stream, and writes them from their nodes into a reply without creating objects.
# `types/stream_node_loops.py` describes a node.

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport uint8_t
from libc.string cimport memcpy, memmove

from shoal.node.dataset.native.listpack_loops cimport _following as following, _integer as integer
from shoal.node.dataset.native.listpack_texts cimport text_at
from shoal.node.dataset.native.stream_append cimport MAX_ID_BYTES, EntryId, format_id, join_id, split_id
from shoal.node.dataset.native.stream_loops cimport StreamEntries
from shoal.node.dataset.native.stream_node_loops cimport StreamNode
from shoal.node.resp.native.buffer cimport MAX_INTEGER_BYTES, Buffer, Slice, slice_of
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_header

cdef enum:
    SAME_FIELDS = 2
    FLAG_BYTES = 2


cdef struct Cursor:
    # An entry in a node. It is valid until the stream changes. Set `count` to 0 before the first `seek`.
    const uint8_t* packed
    const unsigned int* offsets
    Py_ssize_t count, position
    EntryId first
    void* fields


cdef struct Limits:
    Py_ssize_t count  # the most entries to write
    Py_ssize_t max_size  # of the buffer
    bint is_backwards


# --- finding ---------------------------------------------------------------------------------------------


cdef inline bint seek(Cursor* cursor, StreamEntries stream, entry_id) except -1:
    """Move to an entry, if it exists. That is fastest within the current node."""
    cdef EntryId wanted = split_id(entry_id)
    if _move_to(cursor, wanted):
        return True
    cdef StreamNode node = stream.nodes.at_or_before(entry_id)
    if node is None:
        return False
    _enter(cursor, node)
    return _move_to(cursor, wanted)


cdef inline int _enter(Cursor* cursor, StreamNode node) except -1:
    cdef Py_buffer view
    PyObject_GetBuffer(node.offsets, &view, PyBUF_SIMPLE)
    cursor.offsets = <const unsigned int*>view.buf
    cursor.count = view.len // sizeof(unsigned int)
    PyBuffer_Release(&view)
    cursor.packed = node.packed
    cursor.first = split_id(node.first_id)
    cursor.fields = <void*>node.fields
    return 0


cdef inline bint _move_to(Cursor* cursor, EntryId wanted) noexcept:
    """Move past the node's entries with smaller ids. Returns whether the next one is the wanted one."""
    cdef Py_ssize_t middle, high = cursor.count
    cdef EntryId found
    cursor.position = 0
    while cursor.position < high:
        middle = (cursor.position + high) >> 1
        found = _id_at(cursor, middle)
        if found.milliseconds == wanted.milliseconds and found.sequence == wanted.sequence:
            cursor.position = middle
            return True
        if found.milliseconds < wanted.milliseconds or (
            found.milliseconds == wanted.milliseconds and found.sequence < wanted.sequence
        ):
            cursor.position = middle + 1
        else:
            high = middle
    return False


cdef inline EntryId _id_at(const Cursor* cursor, Py_ssize_t position) noexcept:
    cdef Py_ssize_t at = <Py_ssize_t>cursor.offsets[position] + FLAG_BYTES
    return EntryId(
        cursor.first.milliseconds + integer(cursor.packed, at),
        cursor.first.sequence + integer(cursor.packed, following(cursor.packed, at)),
    )


# --- writing ---------------------------------------------------------------------------------------------


cdef inline Py_ssize_t write_range(
    Buffer* out, StreamEntries stream, start, end, Limits limits, list ids
) except -2:
    """Write an array of the entries from `start` to `end`, and add their ids to `ids` unless it is None.

    Returns their number, or -1 if they are too large.
    """
    cdef Cursor cursor
    cdef Py_ssize_t index, low, high, written = 0, array_at = out.size
    cdef EntryId least = split_id(start), greatest = split_id(end)
    cdef StreamNode node = stream.nodes.at_or_before(end if limits.is_backwards else start)
    if node is None and not limits.is_backwards:
        node = stream.nodes.first()
    while node is not None and (node.last_id >= start if limits.is_backwards else node.first_id <= end):
        _enter(&cursor, node)
        _move_to(&cursor, least)
        low = cursor.position
        high = _move_to(&cursor, greatest)
        high += cursor.position
        for index in range(min(high - low, limits.count - written)):
            cursor.position = high - 1 - index if limits.is_backwards else low + index
            if not write_entry(out, &cursor, limits.max_size):
                return -1
            if ids is not None:
                ids.append(join_id(_id_at(&cursor, cursor.position)))
            written += 1
        if written == limits.count:
            break
        if limits.is_backwards:
            node = stream.nodes.at_or_before(node.first_id - 1)
        else:
            node = stream.nodes.after(node.first_id)
    insert_header(out, array_at, c'*', written)
    return written


cdef inline bint write_entry(Buffer* out, const Cursor* cursor, Py_ssize_t max_size) except -1:
    """Write the id and the fields. Returns False if the buffer would exceed `max_size`."""
    cdef char[MAX_ID_BYTES] space
    cdef const uint8_t* packed = cursor.packed
    cdef Py_ssize_t index, at = cursor.offsets[cursor.position]
    cdef bint has_own_fields = not packed[at] & SAME_FIELDS
    at = following(packed, following(packed, at + FLAG_BYTES))
    cdef Py_ssize_t strings = 2 * (integer(packed, at) if has_own_fields else len(<tuple>cursor.fields))
    if has_own_fields:
        at = following(packed, at)
    write_array(out, 2)
    write_bulk(out, format_id(space, _id_at(cursor, cursor.position)))
    write_array(out, strings)
    cdef Slice text
    for index in range(strings):
        if has_own_fields or index % 2:
            text = text_at(packed, at, space)
            at = following(packed, at)
        else:
            text = slice_of(<bytes?>(<tuple>cursor.fields)[index // 2])
        if out.size + text.size > max_size:
            return False
        write_bulk(out, text)
    return out.size <= max_size


cdef inline int insert_header(Buffer* out, Py_ssize_t at, char mark, Py_ssize_t count) except -1:
    """Put a header before elements that had to be written to be counted."""
    cdef char[MAX_INTEGER_BYTES + 3] header
    cdef Py_ssize_t end = out.size
    write_header(out, mark, count)
    cdef Py_ssize_t size = out.size - end
    memcpy(header, out.data + end, size)
    memmove(out.data + at + size, out.data + at, end - at)
    memcpy(out.data + at, header, size)
    return 0

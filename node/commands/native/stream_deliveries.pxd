# Finds consumer groups and their consumers, and propagates changes. The reference is `stream/deliveries.py`.

from shoal.node.commands.native.call cimport MAX_REPLY_BYTES, NativeCall
from shoal.node.commands.native.stream_ids cimport write_id
from shoal.node.dataset.native.stream_group_loops cimport PendingEntry, PendingLists
from shoal.node.dataset.native.stream_loops cimport StreamEntries
from shoal.node.resp.native.buffer cimport Buffer, Slice, append, literal, slice_of, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer


cdef inline PendingLists group_in(found, Slice name):
    """The group in a result of `find`. If it is None, decline."""
    if not isinstance(found, StreamEntries):
        return None
    return (<StreamEntries>found).groups.get(to_bytes(name))


cdef inline Buffer* begin_command(NativeCall call, const char* name, Py_ssize_t words) except NULL:
    """Start to propagate one more command of so many words. Writes its name."""
    call.more_propagated += call.propagated.size > 0
    write_array(&call.propagated, words)
    write_bulk(&call.propagated, literal(name))
    return &call.propagated


cdef inline int propagate_claim(
    NativeCall call, Slice group_name, entry_id, PendingEntry pending, last_id
) except -1:
    if not call.is_propagating:
        return 0
    cdef Buffer* out = begin_command(call, b"XCLAIM", 14)
    write_bulk(out, call.place.key)
    write_bulk(out, group_name)
    write_bulk(out, slice_of(<bytes?>pending.consumer.name))
    write_bulk(out, literal(b"0"))
    write_id(out, entry_id)
    write_bulk(out, literal(b"TIME"))
    write_bulk_integer(out, pending.delivered_ms)
    write_bulk(out, literal(b"RETRYCOUNT"))
    write_bulk_integer(out, pending.deliveries)
    append(out, literal(b"$5\r\nFORCE\r\n$6\r\nJUSTID\r\n$6\r\nLASTID\r\n"))
    return write_id(out, last_id)


cdef inline int propagate_group(NativeCall call, Slice group_name, PendingLists group) except -1:
    if not call.is_propagating:
        return 0
    cdef Buffer* out = begin_command(call, b"XGROUP", 7)
    write_bulk(out, literal(b"SETID"))
    write_bulk(out, call.place.key)
    write_bulk(out, group_name)
    write_id(out, group.last_id)
    write_bulk(out, literal(b"ENTRIESREAD"))
    return write_bulk_integer(out, -1 if group.entries_read is None else group.entries_read)


cdef inline list members_of(PendingLists group):
    """Return the `Membership` of each consumer, by name. None means too many for a compiled reply."""
    cdef list chunks = group.consumers._members._chunks
    if len(chunks) != 1:
        return None if chunks else []
    names, members = <tuple>chunks[0]
    cdef Py_ssize_t name_bytes = 0
    for name in <list>names:
        name_bytes += len(<bytes>name)
    return members if name_bytes <= MAX_REPLY_BYTES else None

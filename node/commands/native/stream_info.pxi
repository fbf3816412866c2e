"""XINFO STREAM without FULL, XINFO GROUPS and XINFO CONSUMERS, which monitors poll."""

from libc.stdint cimport INT64_MAX, INT64_MIN
from libc.string cimport memmove

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.stream_deliveries cimport group_in, members_of
from shoal.node.commands.native.stream_entries cimport Limits, write_range
from shoal.node.commands.native.stream_ids cimport greatest_id, write_id
from shoal.node.dataset.native.stream_group_loops cimport Consumer, Membership, PendingLists
from shoal.node.dataset.native.stream_loops cimport StreamEntries
from shoal.node.resp.native.buffer cimport literal, slice_of
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer, write_map, write_null

cdef enum:
    MAX_LISTED_GROUPS = 256
    SHORT_HEADER_BYTES = 4  # of an array with fewer than ten items


cdef Outcome xinfo_stream(NativeCall call) except FAILED:
    """Handles a stream without idempotent producers."""
    found = call.find_at(2)
    if call.argc > 3 or not isinstance(found, StreamEntries):
        return DECLINED
    cdef StreamEntries stream = <StreamEntries>found
    if stream.producers is not None or not 0 <= stream.entries_added <= INT64_MAX:
        return DECLINED
    cdef tuple producer_limits = call.session.encoding_limits.stream_producers
    write_map(&call.reply, 16, call.resp)
    _write_counter(call, b"length", stream.length)
    _write_counter(call, b"radix-tree-keys", stream.nodes._length)
    _write_counter(call, b"radix-tree-nodes", stream.radix_nodes)
    _write_named_id(call, b"last-generated-id", stream.last_id)
    _write_named_id(call, b"max-deleted-entry-id", stream.max_deleted_id)
    _write_counter(call, b"entries-added", stream.entries_added)
    _write_named_id(call, b"recorded-first-entry-id", found.first_id)
    _write_counter(call, b"idmp-duration", producer_limits[0])
    _write_counter(call, b"idmp-maxsize", producer_limits[1])
    _write_counter(call, b"pids-tracked", 0)
    _write_counter(call, b"iids-tracked", 0)
    _write_counter(call, b"iids-added", 0)
    _write_counter(call, b"iids-duplicates", 0)
    _write_counter(call, b"groups", len(stream.groups))
    if not (_write_end(call, stream, is_last=False) and _write_end(call, stream, is_last=True)):
        return DECLINED
    call.count_read()
    return DONE


cdef bint _write_end(NativeCall call, StreamEntries stream, bint is_last) except -1:
    """Write the field for the first or last entry. If the result is False, decline."""
    write_bulk(&call.reply, literal(b"last-entry") if is_last else literal(b"first-entry"))
    cdef Py_ssize_t array_at = call.reply.size
    cdef Limits limits = Limits(1, array_at + MAX_REPLY_BYTES, is_last)
    cdef Py_ssize_t written = write_range(&call.reply, stream, 0, greatest_id(), limits, None)
    if written < 0:
        return False
    cdef char* array = call.reply.data + array_at  # the field is the entry itself, so remove the header
    call.reply.size -= SHORT_HEADER_BYTES
    memmove(array, array + SHORT_HEADER_BYTES, call.reply.size - array_at)
    if not written:
        write_null(&call.reply, call.resp)
    return True


cdef Outcome xinfo_groups(NativeCall call) except FAILED:
    found = call.find_at(2)
    if not isinstance(found, StreamEntries) or len((<StreamEntries>found).groups) > MAX_LISTED_GROUPS:
        return DECLINED
    cdef StreamEntries stream = <StreamEntries>found
    cdef list names = sorted(stream.groups)
    cdef Py_ssize_t max_size = call.reply.size + MAX_REPLY_BYTES
    cdef PendingLists group
    write_array(&call.reply, len(names))
    for name in names:
        if call.reply.size + len(name) > max_size:
            return DECLINED
        group = stream.groups[name]
        if group.entries_read is not None and not INT64_MIN <= group.entries_read <= INT64_MAX:
            return DECLINED
        write_map(&call.reply, 6, call.resp)
        _write_name(call, name)
        _write_counter(call, b"consumers", len(group.consumers))
        _write_counter(call, b"pending", len(group.pending))
        _write_named_id(call, b"last-delivered-id", group.last_id)
        _write_counter(call, b"entries-read", group.entries_read)
        _write_counter(call, b"lag", stream.lag(group))
    call.count_read()
    return DONE


cdef Outcome xinfo_consumers(NativeCall call) except FAILED:
    cdef PendingLists group = group_in(call.find_at(2), call.argv[3])
    cdef Consumer consumer
    if group is None or (members := members_of(group)) is None:
        return DECLINED
    write_array(&call.reply, len(members))
    for member in members:
        consumer = (<Membership?>member).consumer
        idle_ms = _ms_since(call, consumer.seen_ms)
        inactive_ms = -1 if consumer.active_ms is None else _ms_since(call, consumer.active_ms)
        if idle_ms > INT64_MAX or inactive_ms > INT64_MAX:
            return DECLINED
        write_map(&call.reply, 4, call.resp)
        _write_name(call, consumer.name)
        _write_counter(call, b"pending", consumer.pending._length)
        _write_counter(call, b"idle", idle_ms)
        _write_counter(call, b"inactive", inactive_ms)
    call.count_read()
    return DONE


cdef object _ms_since(NativeCall call, then_ms):
    """A loaded time may be any number, so this does not compute in C."""
    elapsed_ms = call.now_ms - then_ms
    return elapsed_ms if elapsed_ms > 0 else 0


cdef int _write_name(NativeCall call, name) except -1:
    write_bulk(&call.reply, literal(b"name"))
    return write_bulk(&call.reply, slice_of(<bytes?>name))


cdef int _write_named_id(NativeCall call, const char* name, entry_id) except -1:
    write_bulk(&call.reply, literal(name))
    return write_id(&call.reply, entry_id)


cdef int _write_counter(NativeCall call, const char* name, count) except -1:
    """Write a field whose value is an integer, or None if it is unknown."""
    write_bulk(&call.reply, literal(name))
    return write_null(&call.reply, call.resp) if count is None else write_integer(&call.reply, count)


HANDLERS |= {
    "XINFO|CONSUMERS": handler(xinfo_consumers),
    "XINFO|GROUPS": handler(xinfo_groups),
    "XINFO|STREAM": handler(xinfo_stream),
}

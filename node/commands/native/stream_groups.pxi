"""XACK, XACKDEL, XNACK, XPENDING, and XGROUP SETID as a primary sends it."""

from libc.stdint cimport INT64_MAX, int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.stream_deliveries cimport begin_command, group_in, members_of
from shoal.node.commands.native.stream_entries cimport insert_header
from shoal.node.commands.native.stream_ids cimport parse_bound, parse_id, parse_ids, write_id
from shoal.node.dataset.native.chunk_loops cimport SortedChunks
from shoal.node.dataset.native.stream_group_loops cimport Membership, PendingEntry, PendingLists
from shoal.node.dataset.native.stream_loops cimport StreamEntries
from shoal.node.resp.native.buffer cimport Buffer, is_keyword, parse_integer, slice_of, to_bytes
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_bulk_integer, write_integer, write_null, write_null_array, write_ok
)

from shoal.node.commands.stream.deletions import DELETED, NOT_FOUND, STILL_REFERENCED
from shoal.node.dataset.expiry.newer_streams import list_stream
from shoal.node.dataset.structures.long_calls import let_threads_run

cdef enum:
    PENDING_PER_STEP = 64
    MAX_PENDING_BYTES = 512  # on average, in a large reply: it repeats the consumers' names


# --- acknowledging ---------------------------------------------------------------------------------------


cdef Outcome xack(NativeCall call) except FAILED:
    cdef PendingLists group = group_in(call.find_for_change(), call.argv[2])
    cdef list ids = parse_ids(call.argv + 3, min(call.argc - 3, MAX_ELEMENTS))
    if group is None or len(ids) != call.argc - 3:
        return DECLINED
    cdef Py_ssize_t before = group.memory_bytes, acknowledged = 0
    for entry_id in ids:
        acknowledged += group.forget(entry_id)
    write_integer(&call.reply, acknowledged)
    call.touch()
    call.count_growth(group.memory_bytes - before)
    call.changed_unwatched(None, acknowledged)
    return DONE


cdef Outcome xackdel(NativeCall call) except FAILED:
    """The policy must come first. DELREF needs no work if there is no other group."""
    found = call.find_for_change()
    cdef PendingLists group = group_in(found, call.argv[2])
    if group is None:
        return DECLINED
    cdef StreamEntries stream = found
    cdef bint only_acked = is_keyword(call.argv[3], b"acked")
    cdef bint is_delref = is_keyword(call.argv[3], b"delref") and len(stream.groups) == 1
    cdef int first = 5 + (only_acked or is_delref or is_keyword(call.argv[3], b"keepref"))
    cdef int64_t count
    if not is_keyword(call.argv[first - 2], b"ids") or not parse_integer(call.argv[first - 1], &count):
        return DECLINED
    cdef list ids = parse_ids(call.argv + first, min(call.argc - first, MAX_ELEMENTS))
    if not 0 < count == len(ids) == call.argc - first:
        return DECLINED

    cdef list acknowledged = [], deleted = []
    write_array(&call.reply, len(ids))
    for entry_id in ids:
        if not group.forget(entry_id):
            write_integer(&call.reply, NOT_FOUND)
            continue
        acknowledged.append(entry_id)
        is_kept = only_acked and stream.is_referenced(entry_id)
        write_integer(&call.reply, STILL_REFERENCED if is_kept else DELETED)
        if not is_kept and stream.delete(entry_id):
            deleted.append(entry_id)
    call.touch()
    call.changed_unwatched(None, len(acknowledged))
    call.changed("xdel", len(deleted))
    _propagate_ids(call, b"XACK", 2, acknowledged)
    _propagate_ids(call, b"XDEL", 1, deleted)
    return DONE


cdef int _propagate_ids(NativeCall call, const char* name, int arguments, list ids) except -1:
    """Propagate a command with the first arguments of this one, followed by the ids if there are any."""
    cdef int position
    if not (call.is_propagating and ids):
        return 0
    cdef Buffer* out = begin_command(call, name, 1 + arguments + len(ids))
    for position in range(1, 1 + arguments):
        write_bulk(out, call.argv[position])
    for entry_id in ids:
        write_id(out, entry_id)


cdef Outcome xnack(NativeCall call) except FAILED:
    """With the options in their usual order, while no blocked client may be waiting to claim the entries."""
    stream = call.find_for_change()
    cdef PendingLists group = group_in(stream, call.argv[2])
    cdef bint is_silent = is_keyword(call.argv[3], b"silent"), is_fatal = is_keyword(call.argv[3], b"fatal")
    cdef int64_t count
    if group is None or not (is_silent or is_fatal or is_keyword(call.argv[3], b"fail")):
        return DECLINED
    if not is_keyword(call.argv[4], b"ids") or not parse_integer(call.argv[5], &count):
        return DECLINED
    cdef bint is_forced = is_keyword(call.argv[call.argc - 1], b"force")
    cdef int end = call.argc - is_forced
    cdef int64_t deliveries = INT64_MAX if is_fatal else -1
    if is_keyword(call.argv[end - 2], b"retrycount"):
        end -= 2
        if not parse_integer(call.argv[end + 1], &deliveries) or deliveries < 0:
            return DECLINED
    cdef list ids = parse_ids(call.argv + 6, min(end - 6, MAX_ELEMENTS))
    if not 0 < count == len(ids) == end - 6 or (group.is_read_by_delivery and call.db.watchers):
        return DECLINED

    cdef PendingEntry pending
    cdef Py_ssize_t released = 0, before = group.released
    for entry_id in ids:
        if entry_id in group.pending or (is_forced and (<StreamEntries>stream).has(entry_id)):
            pending = group.release(entry_id)
            if deliveries >= 0:
                pending.deliveries = deliveries
            elif is_silent and pending.deliveries > 0:
                pending.deliveries -= 1
            released += 1
    if released and not before:
        list_stream(call.db, to_bytes(call.argv[1]), stream)
    write_integer(&call.reply, released)
    call.touch()
    call.changed_unwatched(None, released)
    return DONE


# --- XPENDING --------------------------------------------------------------------------------------------


cdef Outcome xpending(NativeCall call) except FAILED:
    if call.argc == 3:
        return _summarize_pending(call)
    cdef int64_t count, idle_ms = 0
    cdef int start_at = 5 if call.argc > 3 and is_keyword(call.argv[3], b"idle") else 3
    if not 3 <= call.argc - start_at <= 4 or not parse_integer(call.argv[start_at + 2], &count):
        return DECLINED
    if start_at == 5 and not (parse_integer(call.argv[4], &idle_ms) and idle_ms >= 0):
        return DECLINED
    start = parse_bound(call.argv[start_at], False)
    end = parse_bound(call.argv[start_at + 1], True)
    cdef PendingLists group = group_in(call.find(), call.argv[2])
    if group is None or start is None or end is None:
        return DECLINED
    owner = group if call.argc - start_at == 3 else group.consumers.get(to_bytes(call.argv[start_at + 3]))
    cdef int64_t idle_since_ms = call.now_ms - idle_ms if idle_ms else INT64_MAX
    if owner is None or not _write_pending(call, owner.pending, start, end, count, idle_since_ms):
        return DECLINED
    call.count_read()
    return DONE


cdef Outcome _summarize_pending(NativeCall call) except FAILED:
    cdef PendingLists group = group_in(call.find(), call.argv[2])
    if group is None or (members := members_of(group)) is None:
        return DECLINED
    write_array(&call.reply, 4)
    write_integer(&call.reply, group.pending._length)
    if group.pending._length:
        write_id(&call.reply, group.pending._chunks[0][0][0])
        write_id(&call.reply, group.pending._last_keys[-1])
        _write_pending_counts(&call.reply, members)
    else:
        write_null(&call.reply, call.resp)
        write_null(&call.reply, call.resp)
        write_null_array(&call.reply, call.resp)
    call.count_read()
    return DONE


cdef int _write_pending_counts(Buffer* out, list members) except -1:
    cdef Py_ssize_t written = 0, array_at = out.size
    cdef Membership member
    for member in members:
        if member.consumer.pending._length:
            write_array(out, 2)
            write_bulk(out, slice_of(<bytes?>member.consumer.name))
            write_bulk_integer(out, member.consumer.pending._length)
            written += 1
    insert_header(out, array_at, c'*', written)


cdef bint _write_pending(
    NativeCall call, SortedChunks index, start, end, int64_t count, int64_t idle_since_ms
) except -1:
    """If the result is False, decline."""
    cdef Py_ssize_t written = 0, array_at = call.reply.size, max_size = array_at + MAX_REPLY_BYTES
    cdef PendingEntry pending
    cdef int64_t idle_ms
    cdef list ids, entries
    while written < count and start <= end:
        ids, entries = index.items_from(start, PENDING_PER_STEP)
        for entry_id, pending in zip(ids, entries):
            if written == count or entry_id > end:
                break
            if pending.delivered_ms > idle_since_ms and not pending.is_released():
                continue
            if pending.delivered_ms < 0 or call.reply.size > max_size + written * MAX_PENDING_BYTES:
                return False
            write_array(&call.reply, 4)
            write_id(&call.reply, entry_id)
            write_bulk(&call.reply, slice_of(<bytes?>pending.consumer.name))
            idle_ms = -1 if pending.is_released() else max(call.now_ms - pending.delivered_ms, 0)
            write_integer(&call.reply, idle_ms)
            write_integer(&call.reply, pending.deliveries)
            written += 1
        start = (ids[-1] if ids else end) + 1
        let_threads_run()
    insert_header(&call.reply, array_at, c'*', written)
    return True


# --- XGROUP ----------------------------------------------------------------------------------------------


cdef Outcome xgroup_setid(NativeCall call) except FAILED:
    cdef int64_t read
    if call.argc != 7 or not is_keyword(call.argv[5], b"entriesread"):
        return DECLINED
    stream = call.find_for_change_at(2)
    cdef PendingLists group = group_in(stream, call.argv[3])
    last_id = parse_id(call.argv[4], False)
    if group is None or last_id is None or not parse_integer(call.argv[6], &read) or read < -1:
        return DECLINED
    if read > stream.entries_added:  # Python caps it
        return DECLINED
    group.entries_read = None if read == -1 else <object>read
    group.last_id = last_id
    write_ok(&call.reply)
    call.touch()
    call.changed_unwatched("xgroup-setid", 1)
    return DONE


HANDLERS |= {
    "XACK": handler(xack),
    "XACKDEL": handler(xackdel),
    "XGROUP|SETID": handler(xgroup_setid),
    "XNACK": handler(xnack),
    "XPENDING": handler(xpending),
}

"""XLEN, XRANGE, XREVRANGE, XREAD and XREADGROUP."""

from libc.stdint cimport INT64_MAX, int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.stream_deliveries cimport (
    begin_command, group_in, propagate_claim, propagate_group
)
from shoal.node.commands.native.stream_entries cimport (
    Cursor, Limits, insert_header, seek, write_entry, write_range
)
from shoal.node.commands.native.stream_ids cimport greatest_id, parse_bound, parse_id, write_id
from shoal.node.dataset.native.stream_group_loops cimport Consumer, PendingEntry, PendingLists
from shoal.node.dataset.native.stream_loops cimport StreamEntries
from shoal.node.resp.native.buffer cimport Buffer, equals, is_keyword, literal, parse_integer, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer, write_null_array

from shoal.node.dataset.types import stream_ids

cdef enum:
    MAX_BLOCK_MS = 1 << 30


# --- lengths and ranges ----------------------------------------------------------------------------------


cdef Outcome xlen(NativeCall call) except FAILED:
    stream = call.find()
    if stream is not None and not isinstance(stream, StreamEntries):
        return DECLINED
    write_integer(&call.reply, 0 if stream is None else (<StreamEntries>stream).length)
    call.count_read()
    return DONE


cdef Outcome _range(NativeCall call, bint is_backwards) except FAILED:
    cdef int64_t count = INT64_MAX
    if call.argc > 4:
        if call.argc != 6 or not is_keyword(call.argv[4], b"count"):
            return DECLINED
        if not parse_integer(call.argv[5], &count) or count <= 0:
            return DECLINED
    start = parse_bound(call.argv[2 + is_backwards], False)
    end = parse_bound(call.argv[3 - is_backwards], True)
    stream = call.find()
    if start is None or end is None or not isinstance(stream, StreamEntries):
        return DECLINED
    if write_range(&call.reply, stream, start, end, _limits(call, count, is_backwards), None) < 0:
        return DECLINED
    call.count_read()
    return DONE


cdef inline Limits _limits(NativeCall call, int64_t count, bint is_backwards) noexcept:
    return Limits(min(count, MAX_REPLY_BYTES), call.reply.size + MAX_REPLY_BYTES, is_backwards)


cdef Outcome xrange(NativeCall call) except FAILED:
    return _range(call, False)


cdef Outcome xrevrange(NativeCall call) except FAILED:
    return _range(call, True)


# --- XREAD and XREADGROUP --------------------------------------------------------------------------------


cdef struct Read:
    Limits limits
    int64_t block_ms  # negative without BLOCK
    bint no_ack
    int first_key, keys  # the ids follow the keys
    Py_ssize_t reply_at, replied_streams


cdef bint _parse_read(NativeCall call, int position, Read* read) noexcept:
    """Read the options from a position on, up to STREAMS."""
    cdef int64_t block_ms = -1, count = 0
    cdef bint no_ack = False
    while position < call.argc - 2 and not is_keyword(call.argv[position], b"streams"):
        if is_keyword(call.argv[position], b"noack"):
            no_ack = True
            position += 1
            continue
        if is_keyword(call.argv[position], b"block"):
            if not parse_integer(call.argv[position + 1], &block_ms) or not 0 <= block_ms <= MAX_BLOCK_MS:
                return False
        elif not is_keyword(call.argv[position], b"count"):
            return False
        elif not parse_integer(call.argv[position + 1], &count):
            return False
        position += 2
    cdef Limits limits = _limits(call, count if count > 0 else INT64_MAX, False)
    cdef int left = call.argc - position - 1
    read[0] = Read(limits, block_ms, no_ack, position + 1, left // 2, call.reply.size, 0)
    return 2 <= left <= MAX_ELEMENTS and left % 2 == 0


cdef int _begin_stream(NativeCall call, Read* read) except -1:
    """Add the key that was looked up last to the reply. Its entries come next."""
    if call.resp != 3:
        write_array(&call.reply, 2)
    write_bulk(&call.reply, call.place.key)
    read.replied_streams += 1


cdef bint _write_after(NativeCall call, Read* read, StreamEntries stream, after, list ids) except -1:
    """Add a stream to the reply if it has entries after an id. If the result is False, decline."""
    if after >= stream.last_id:
        return True
    cdef Py_ssize_t stream_at = call.reply.size
    _begin_stream(call, read)
    cdef Py_ssize_t count = write_range(&call.reply, stream, after + 1, greatest_id(), read.limits, ids)
    if not count:
        call.reply.size = stream_at
        read.replied_streams -= 1
    return count >= 0


cdef bint _finish_reply(NativeCall call, const Read* read) except -1:
    """If there is nothing to reply, the client may wait instead. If the result is False, decline."""
    if read.replied_streams:
        insert_header(&call.reply, read.reply_at, c'%' if call.resp == 3 else c'*', read.replied_streams)
    elif read.block_ms < 0:
        write_null_array(&call.reply, call.resp)
    else:
        return call.wait_for_keys(read.first_key, read.keys, Stream, read.block_ms) != DECLINED
    return True


cdef Outcome xread(NativeCall call) except FAILED:
    cdef Read read
    cdef int position
    if not _parse_read(call, 1, &read) or read.no_ack:
        return DECLINED
    for position in range(read.first_key, read.first_key + read.keys):
        stream = call.find_at(position)
        after = parse_id(call.argv[position + read.keys], False)
        if equals(call.argv[position + read.keys], literal(b"$")):
            after = greatest_id()
        if after is None or not (stream is None or isinstance(stream, StreamEntries)):
            return DECLINED
        if stream is not None and not _write_after(call, &read, stream, after, None):
            return DECLINED
    if not _finish_reply(call, &read):
        return DECLINED
    for position in range(read.first_key, read.first_key + read.keys):
        stream = call.find_at(position)
        call.count_read()
        if call.wait is not None and equals(call.argv[position + read.keys], literal(b"$")):
            _fix_id(call, position + read.keys, 0 if stream is None else stream.last_id)
    return DONE


cdef int _fix_id(NativeCall call, int id_at, last_id) except -1:
    """Replace a `$` of a waiting client, because it would stand for a later entry."""
    cdef int position
    if call.again is None:
        call.again = [to_bytes(call.argv[position]) for position in range(call.argc)]
    call.again[id_at] = stream_ids.format_id(last_id)


cdef Outcome xreadgroup(NativeCall call) except FAILED:
    """Only for a group that nobody reads with CLAIM. The history of a new consumer is left to Python."""
    cdef Read read
    cdef int position
    cdef PendingLists group
    cdef dict deliveries = {}
    if not is_keyword(call.argv[1], b"group") or not _parse_read(call, 4, &read):
        return DECLINED
    for position in range(read.first_key, read.first_key + read.keys):
        stream = call.find_for_change_at(position)
        group = group_in(stream, call.argv[2])
        if group is None or group.is_read_by_delivery or stream in deliveries:
            return DECLINED
        consumer = group.consumers.get(to_bytes(call.argv[3]))
        is_new = equals(call.argv[position + read.keys], literal(b">"))
        ids = []
        if is_new:
            if not _write_after(call, &read, stream, group.last_id, ids):
                return DECLINED
        elif consumer is None or not _write_history(call, &read, stream, consumer, position + read.keys, ids):
            return DECLINED
        deliveries[stream] = group, consumer, is_new, ids
    if not _finish_reply(call, &read):
        return DECLINED
    if call.wait is not None:
        call.wait.needs_keys = True

    position = read.first_key
    for stream, (group, consumer, is_new, ids) in deliveries.items():
        if read.keys > 1:
            call.find_for_change_at(position)
        call.count_read()
        call.touch()
        if consumer is None:
            consumer = _add_consumer(call, group, read.no_ack or not ids)
        consumer.seen_ms = call.now_ms
        if not is_new:
            _deliver_again(call, group, consumer, ids)
        elif ids:
            _deliver_new(call, stream, group, consumer, ids, read.no_ack)
        call.recount()
        position += 1
    call.has_uncounted_change = False
    return DONE


cdef Consumer _add_consumer(NativeCall call, PendingLists group, bint gets_nothing):
    """The XCLAIM of a pending entry creates the consumer on a replica too."""
    cdef Buffer* out
    consumer = group.add_consumer(to_bytes(call.argv[3]), call.now_ms)
    call.changed_unwatched("xgroup-createconsumer", 1)
    if gets_nothing and call.is_propagating:
        out = begin_command(call, b"XGROUP", 5)
        write_bulk(out, literal(b"CREATECONSUMER"))
        write_bulk(out, call.place.key)
        write_bulk(out, call.argv[2])
        write_bulk(out, call.argv[3])
    return consumer


cdef int _deliver_new(
    NativeCall call, StreamEntries stream, PendingLists group, Consumer consumer, list ids, bint no_ack
) except -1:
    cdef PendingEntry pending
    stream.deliver_all(group, ids)
    if not no_ack:
        consumer.active_ms = consumer.seen_ms
        for entry_id in ids:
            pending = group.deliver(entry_id, consumer, consumer.seen_ms)
            pending.deliveries = 1
            propagate_claim(call, call.argv[2], entry_id, pending, entry_id)
    propagate_group(call, call.argv[2], group)
    call.changed_unwatched(None, 1 if no_ack else 1 + len(ids))


cdef bint _write_history(
    NativeCall call, Read* read, StreamEntries stream, Consumer consumer, int id_at, list ids
) except -1:
    """Add the consumer's pending entries to the reply, and those that still exist to `ids`."""
    cdef Cursor cursor
    cursor.count = 0
    after = parse_id(call.argv[id_at], False)
    if after is None:
        return False
    cdef list pending = consumer.pending.items_from(after + 1, min(read.limits.count, MAX_ELEMENTS + 1))[0]
    if len(pending) > MAX_ELEMENTS:
        return False
    _begin_stream(call, read)
    write_array(&call.reply, len(pending))
    for entry_id in pending:
        if not seek(&cursor, stream, entry_id):
            write_array(&call.reply, 2)
            write_id(&call.reply, entry_id)
            write_null_array(&call.reply, call.resp)
        elif write_entry(&call.reply, &cursor, read.limits.max_size):
            ids.append(entry_id)
        else:
            return False
    return call.reply.size <= read.limits.max_size


cdef int _deliver_again(NativeCall call, PendingLists group, Consumer consumer, list ids) except -1:
    cdef PendingEntry pending
    for entry_id in ids:
        pending = group.deliver(entry_id, consumer, consumer.seen_ms)
        pending.deliveries += pending.deliveries < INT64_MAX
    call.changed_unpropagated()  # as in Redis


HANDLERS |= {
    "XLEN": handler(xlen),
    "XRANGE": handler(xrange),
    "XREAD": handler(xread),
    "XREADGROUP": handler(xreadgroup),
    "XREVRANGE": handler(xrevrange),
}

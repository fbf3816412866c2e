"""XLEN, XRANGE, XREVRANGE, XACK, and XREAD and XREADGROUP for one stream, unless they block."""

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.stream_ids cimport parse_id, write_id
from shoal.node.dataset.native.key_entry cimport object_of
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, equals, is_keyword, literal, parse_integer, slice_of, to_bytes,
)
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_bulk_integer, write_integer, write_map,
)

from shoal.node.dataset.types import stream_ids, streams

cdef object Stream = streams.Stream, MAX_ID = stream_ids.MAX_ID

cdef enum:
    NO_COUNT = 0
    MAX_BLOCK_MS = 1 << 30


# --- ids and entries -------------------------------------------------------------------------------------


cdef object _parse_bound(Slice text, bint is_end):
    if equals(text, literal(b"-")):
        return 0
    if equals(text, literal(b"+")):
        return MAX_ID
    if not text.size or text.data[0] != c'(':
        return parse_id(text, is_end)
    bound = parse_id(Slice(text.data + 1, text.size - 1), is_end)
    if bound is None or (is_end and not bound):
        return None
    return bound - 1 if is_end else bound + 1


cdef bint _write_entries(Buffer* out, list entries) except -1:
    """Returns False if there are too many, or they are too large."""
    cdef Py_ssize_t room = out.size + MAX_REPLY_BYTES
    if len(entries) > MAX_ELEMENTS:
        return False
    write_array(out, len(entries))
    for entry_id, pairs in entries:
        write_array(out, 2)
        write_id(out, entry_id)
        write_array(out, len(<list?>pairs))
        for text in <list>pairs:
            if out.size + len(<bytes?>text) > room:
                return False
            write_bulk(out, slice_of(<bytes>text))
    return True


cdef inline int64_t _limited(int64_t count) noexcept:
    """How many entries to read, so that `_write_entries` notices if there are too many."""
    return count if NO_COUNT < count <= MAX_ELEMENTS else MAX_ELEMENTS + 1


# --- lengths and ranges ----------------------------------------------------------------------------------


cdef Outcome xlen(NativeCall call) except FAILED:
    stream = call.find()
    if stream is not None and type(stream) is not Stream:
        return DECLINED
    write_integer(&call.reply, 0 if stream is None else stream.length)
    call.count_read()
    return DONE


cdef Outcome _range(NativeCall call, bint is_backwards) except FAILED:
    cdef int64_t count = NO_COUNT
    if call.argc > 4:
        if call.argc != 6 or not is_keyword(call.argv[4], b"count"):
            return DECLINED
        if not parse_integer(call.argv[5], &count) or count <= 0:
            return DECLINED
    start = _parse_bound(call.argv[2 + is_backwards], False)
    end = _parse_bound(call.argv[3 - is_backwards], True)
    stream = call.find()
    if start is None or end is None or type(stream) is not Stream:
        return DECLINED
    read = stream.read_backwards if is_backwards else stream.read
    if not _write_entries(&call.reply, read(start, end, _limited(count))):
        return DECLINED
    call.count_read()
    return DONE


cdef Outcome xrange(NativeCall call) except FAILED:
    return _range(call, False)


cdef Outcome xrevrange(NativeCall call) except FAILED:
    return _range(call, True)


# --- XREAD and XREADGROUP --------------------------------------------------------------------------------


cdef struct ReadOptions:
    int64_t count
    bint blocks, no_ack


cdef bint _parse_read(NativeCall call, int position, ReadOptions* options) noexcept:
    """Read the options from a position on. They must end with `STREAMS key id`."""
    cdef int64_t block_ms
    options[0] = ReadOptions(NO_COUNT, False, False)
    while position < call.argc - 3:
        if is_keyword(call.argv[position], b"noack"):
            options.no_ack = True
            position += 1
            continue
        if is_keyword(call.argv[position], b"block"):
            options.blocks = True
            if not parse_integer(call.argv[position + 1], &block_ms) or not 0 <= block_ms <= MAX_BLOCK_MS:
                return False
        elif not is_keyword(call.argv[position], b"count"):
            return False
        elif not parse_integer(call.argv[position + 1], &options.count):
            return False
        position += 2
    return position == call.argc - 3 and is_keyword(call.argv[position], b"streams")


cdef object _found_stream(NativeCall call):
    """The value of the key that was looked up last, or None unless it is a stream."""
    if call.place.entry is NULL or not call.place.entry.has_object:
        return None
    value = <object>object_of(call.place.entry)
    return value if type(value) is Stream else None


cdef object _stream_for_groups(NativeCall call, int position):
    """The stream at a key, whose groups may then be changed. If the result is None, decline."""
    stream = _found_stream(call) if call.look_up_for_bookkeeping(position) else None
    return None if call.held_values and id(stream) in call.held_values else stream


cdef bint _write_read(NativeCall call, list entries, const ReadOptions* options) except -1:
    """Reply with the entries of the one stream. If the result is False, decline."""
    if not entries:
        append(&call.reply, literal(b"_\r\n") if call.resp == 3 else literal(b"*-1\r\n"))
        return not options.blocks
    if call.resp != 3:
        write_array(&call.reply, 1)
    write_map(&call.reply, 1, call.resp)
    write_bulk(&call.reply, call.argv[call.argc - 2])
    return _write_entries(&call.reply, entries)


cdef Outcome xread(NativeCall call) except FAILED:
    cdef ReadOptions options
    if not _parse_read(call, 1, &options) or options.no_ack or not call.look_up(call.argc - 2):
        return DECLINED
    stream, after = _found_stream(call), parse_id(call.argv[call.argc - 1], False)
    if stream is None or after is None:
        return DECLINED
    if not _write_read(call, _read_after(stream, after, options.count), &options):
        return DECLINED
    call.count_read()
    return DONE


cdef list _read_after(stream, after, int64_t count):
    return stream.read(after + 1, MAX_ID, _limited(count)) if after < stream.last_id else []


cdef Outcome xreadgroup(NativeCall call) except FAILED:
    """Only for new entries and a known consumer."""
    cdef ReadOptions options
    if not is_keyword(call.argv[1], b"group") or not _parse_read(call, 4, &options):
        return DECLINED
    stream = _stream_for_groups(call, call.argc - 2)
    if stream is None or not equals(call.argv[call.argc - 1], literal(b">")):
        return DECLINED
    group = (<dict>stream.groups).get(to_bytes(call.argv[2]))
    if group is None or group.is_read_by_delivery:
        return DECLINED
    consumer = group.consumers.get(to_bytes(call.argv[3]))
    if consumer is None:
        return DECLINED
    entries = _read_after(stream, group.last_id, options.count)
    if not _write_read(call, entries, &options):
        return DECLINED

    call.count_read()
    call.touch()
    consumer.seen_ms = call.now_ms
    if entries:
        stream.deliver_all(group, entries)
        if not options.no_ack:
            _make_pending(call, group, consumer, entries)
        call.changes += 1
        if call.is_propagating:
            _propagate_group(call, group)
    return DONE


cdef int _make_pending(NativeCall call, group, consumer, list entries) except -1:
    cdef Py_ssize_t before = group.memory_bytes
    consumer.active_ms = now_ms = <object>call.now_ms
    for entry_id, _ in entries:
        group.deliver(entry_id, consumer, now_ms).deliveries = 1
        if call.is_propagating:
            _propagate_claim(call, entry_id)
    call.changes += len(entries)
    call.count_growth(<Py_ssize_t>group.memory_bytes - before)


cdef int _propagate_claim(NativeCall call, entry_id) except -1:
    """See `commands/stream/deliveries.py`."""
    cdef Buffer* out = &call.propagated
    append(out, literal(b"*14\r\n$6\r\nXCLAIM\r\n"))
    write_bulk(out, call.argv[call.argc - 2])
    write_bulk(out, call.argv[2])
    write_bulk(out, call.argv[3])
    write_bulk_integer(out, 0)
    write_id(out, entry_id)
    write_bulk(out, literal(b"TIME"))
    write_bulk_integer(out, call.now_ms)
    append(out, literal(b"$10\r\nRETRYCOUNT\r\n$1\r\n1\r\n$5\r\nFORCE\r\n$6\r\nJUSTID\r\n$6\r\nLASTID\r\n"))
    write_id(out, entry_id)
    call.more_propagated += 1


cdef int _propagate_group(NativeCall call, group) except -1:
    cdef Buffer* out = &call.propagated
    append(out, literal(b"*7\r\n$6\r\nXGROUP\r\n$5\r\nSETID\r\n"))
    write_bulk(out, call.argv[call.argc - 2])
    write_bulk(out, call.argv[2])
    write_id(out, group.last_id)
    write_bulk(out, literal(b"ENTRIESREAD"))
    write_bulk_integer(out, -1 if group.entries_read is None else group.entries_read)


cdef Outcome xack(NativeCall call) except FAILED:
    stream = _stream_for_groups(call, 1)
    if stream is None or call.argc > MAX_ELEMENTS:
        return DECLINED
    group = (<dict>stream.groups).get(to_bytes(call.argv[2]))
    ids = [parse_id(call.argv[position], False) for position in range(3, call.argc)]
    if group is None or None in ids:
        return DECLINED
    cdef Py_ssize_t before = group.memory_bytes, acknowledged = 0
    for entry_id in ids:
        acknowledged += <bint>group.forget(entry_id)
    write_integer(&call.reply, acknowledged)
    call.touch()
    call.count_growth(<Py_ssize_t>group.memory_bytes - before)
    call.changes += acknowledged
    return DONE


HANDLERS = {
    "XACK": handler(xack),
    "XLEN": handler(xlen),
    "XRANGE": handler(xrange),
    "XREAD": handler(xread),
    "XREADGROUP": handler(xreadgroup),
    "XREVRANGE": handler(xrevrange),
}

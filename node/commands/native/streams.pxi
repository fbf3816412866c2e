"""XADD, XTRIM, XDEL and XIDMPRECORD. KEEPREF, DELREF and ACKED are left to Python."""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memchr

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.stream_deliveries cimport begin_command
from shoal.node.commands.native.stream_ids cimport parse_id, parse_ids, write_id
from shoal.node.dataset.native.stream_append cimport (
    MAX_ID_BYTES, EntryId, NodeFiller, format_id, join_id, split_id
)
from shoal.node.dataset.native.stream_loops cimport StreamEntries
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, equals, is_keyword, literal, parse_integer, slice_of, to_bytes
)
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_bulk_integer, write_integer, write_ok
)

from shoal.node.commands.stream.add_options import default_limit
from shoal.node.dataset.types import stream_nodes, streams

cdef object Stream = streams.Stream
cdef Py_ssize_t OFFSET_BYTES = stream_nodes.OFFSET_BYTES


cdef struct Cap:
    # `MAXLEN | MINID [= | ~] threshold [LIMIT count]`
    int threshold_at  # 0 if there is none
    int end  # the position of what follows
    bint is_by_id, is_approximate
    int64_t limit  # negative if there is none


cdef object _parse_cap(NativeCall call, int position, Cap* cap):
    """Read the cap, if one is at this position. Returns its threshold or 0, or None to decline."""
    cdef int64_t max_length
    cap[0] = Cap(0, position, is_keyword(call.argv[position], b"minid"), False, -1)
    if not (cap.is_by_id or is_keyword(call.argv[position], b"maxlen")):
        return 0
    cap.is_approximate = equals(call.argv[position + 1], literal(b"~"))
    cap.threshold_at = position + 1 + (cap.is_approximate or equals(call.argv[position + 1], literal(b"=")))
    cap.end = cap.threshold_at + 1
    if cap.end > call.argc:
        return None
    if cap.is_approximate and cap.end + 1 < call.argc and is_keyword(call.argv[cap.end], b"limit"):
        if not parse_integer(call.argv[cap.end + 1], &cap.limit) or cap.limit < 0:
            return None
        cap.end += 2
    if cap.is_by_id:
        return parse_id(call.argv[cap.threshold_at], False)
    if not parse_integer(call.argv[cap.threshold_at], &max_length) or max_length < 0:
        return None
    return max_length


cdef Py_ssize_t _trim(NativeCall call, StreamEntries stream, const Cap* cap, threshold) except -1:
    """Returns the number of dropped entries. See `TrimOptions.trim`."""
    if not cap.threshold_at:
        return 0
    max_length = None if cap.is_by_id else threshold
    min_id = threshold
    limit = 0
    if cap.is_approximate:
        first = stream.nodes.first()
        if first is None or not stream._trims_whole(first, max_length, min_id):
            return 0
        if not call.ignores_expiry:
            limit = cap.limit if cap.limit >= 0 else default_limit(call.session.encoding_limits.stream_nodes)
    call.has_uncounted_change = True
    return stream.drop_front(max_length, min_id, cap.is_approximate, limit)


cdef Outcome xtrim(NativeCall call) except FAILED:
    cdef Cap cap
    stream = call.find_for_change()
    threshold = _parse_cap(call, 2, &cap)
    if type(stream) is not Stream or threshold is None or not cap.threshold_at or cap.end != call.argc:
        return DECLINED
    cdef Py_ssize_t dropped = _trim(call, stream, &cap, threshold)
    write_integer(&call.reply, dropped)
    call.touch()
    call.changed("xtrim", dropped)
    if dropped and call.is_propagating:
        _propagate(call, b"XTRIM", stream, &cap, Slice(NULL, 0))
    return DONE


cdef Outcome xadd(NativeCall call) except FAILED:
    cdef Cap cap
    cdef bint may_create = not is_keyword(call.argv[2], b"nomkstream")
    cdef int start = 2 if may_create else 3
    if _producer_words(call, start):
        return _add_once(call, start, start + _producer_words(call, start))
    found = call.find_for_change()
    threshold = _parse_cap(call, start, &cap)
    if threshold is not None and cap.threshold_at and _producer_words(call, cap.end):
        return _add_once(call, cap.end, start)
    cdef int count = call.argc - cap.end - 1
    if threshold is None or not 2 <= count <= MAX_ELEMENTS or count % 2:
        return DECLINED
    if type(found) is not Stream and not (found is None and may_create):
        return DECLINED
    cdef StreamEntries stream = Stream() if found is None else found
    cdef EntryId entry_id
    if not _choose_id(call.argv[cap.end], split_id(stream.last_id), call.now_ms, &entry_id):
        return DECLINED

    cdef char[MAX_ID_BYTES] space
    cdef Slice id_text = format_id(space, entry_id)
    write_bulk(&call.reply, id_text)
    _append(call, stream, entry_id, call.argv + cap.end + 1, count)
    cdef Py_ssize_t dropped = _trim(call, stream, &cap, threshold)
    if found is None:
        call.add(stream)
    else:
        call.touch()
    call.changed("xadd", 1)
    if dropped:
        call.announce("xtrim")
    if call.is_propagating and (cap.is_approximate or not equals(call.argv[cap.end], id_text)):
        _propagate(call, b"XADD", stream, &cap, id_text)
    return DONE


cdef int _append(
    NativeCall call, StreamEntries stream, EntryId entry_id, const Slice* pairs, int count
) except -1:
    """A faster `Stream.append`, which calls it only to start a node. So the stream may be a new one."""
    cdef NodeFiller filler = stream.filler
    limits = call.session.encoding_limits.stream_nodes
    if filler is not None and filler.limits is limits and filler.has_room(pairs, count):
        entries_added = stream.entries_added + 1
        call.count_growth(filler.write(entry_id, pairs, count) + OFFSET_BYTES)
        stream.length += 1
        stream.entries_added = entries_added
        stream.last_id = filler.last_id
    else:
        texts = [to_bytes(pairs[index]) for index in range(count)]
        stream.append(join_id(entry_id), tuple(texts), limits)
    return 0


cdef bint _choose_id(Slice text, EntryId last, int64_t now_ms, EntryId* chosen) noexcept:
    """Read `*`, `ms-*` or `ms-seq`. Returns False for other forms, and unless the id is after `last`."""
    cdef const char* dash = <const char*>memchr(text.data, c'-', text.size)
    cdef int64_t number = 0
    chosen.milliseconds = max(<uint64_t>now_ms, last.milliseconds)
    if dash is not NULL:
        if not parse_integer(Slice(text.data, dash - text.data), &number):
            return False
        chosen.milliseconds = number
        text = Slice(dash + 1, text.data + text.size - dash - 1)
    if equals(text, literal(b"*")):
        chosen.sequence = last.sequence + 1 if chosen.milliseconds == last.milliseconds else 0
    elif dash is not NULL and parse_integer(text, &number) and number >= 0:
        chosen.sequence = number
    else:
        return False
    if chosen.milliseconds == last.milliseconds:
        return chosen.sequence > last.sequence
    return chosen.milliseconds > last.milliseconds


cdef int _propagate(
    NativeCall call, const char* name, StreamEntries stream, const Cap* cap, Slice id_text
) except -1:
    """Replace an automatic id and an approximate trim by their results."""
    cdef int position
    write_array(&call.propagated, call.argc)
    write_bulk(&call.propagated, literal(name))
    for position in range(1, call.argc):
        if not cap.is_approximate or not cap.threshold_at - 1 <= position <= cap.threshold_at:
            write_bulk(&call.propagated, id_text if position == cap.end else call.argv[position])
        elif position < cap.threshold_at:
            write_bulk(&call.propagated, literal(b"="))
        elif cap.is_by_id:
            write_id(&call.propagated, stream.trimmed_to)
        else:
            write_bulk_integer(&call.propagated, stream.length)
    return 0


cdef Outcome xdel(NativeCall call) except FAILED:
    stream = call.find_for_change()
    cdef list ids = parse_ids(call.argv + 2, min(call.argc - 2, MAX_ELEMENTS))
    if type(stream) is not Stream or len(ids) != call.argc - 2:
        return DECLINED
    cdef Py_ssize_t deleted = 0
    for entry_id in ids:
        deleted += (<StreamEntries>stream).delete(entry_id)
    write_integer(&call.reply, deleted)
    call.touch()
    call.changed("xdel", deleted)
    return DONE


# --- idempotent producers: see `stream/producers.py`, which also handles a stream's first message ---------


cdef int _producer_words(NativeCall call, int position) noexcept:
    """The length of IDMP or IDMPAUTO with its operands, or 0 if neither is here with room for an entry."""
    if position + 5 > call.argc:
        return 0
    return 3 if is_keyword(call.argv[position], b"idmp") else 2 * is_keyword(call.argv[position], b"idmpauto")


cdef object _producers_in(found):
    """The producers in a result of `find`. If they are None, decline."""
    producers = (<StreamEntries>found).producers if type(found) is Stream else None
    return producers if producers is not None and producers.tracked else None


cdef Outcome _add_once(NativeCall call, int option_at, int cap_at) except FAILED:
    cdef Cap cap
    cdef EntryId entry_id
    found = call.find_for_change()
    threshold = _parse_cap(call, cap_at, &cap)
    cdef int words = _producer_words(call, option_at), id_at = max(cap.end, option_at + words)
    cdef int index, count = call.argc - id_at - 1
    producers = _producers_in(found)
    if producers is None or threshold is None or not 2 <= count <= MAX_ELEMENTS or count % 2:
        return DECLINED
    cdef StreamEntries stream = found
    cdef const Slice* pairs = call.argv + id_at + 1
    if call.ignores_expiry or not equals(call.argv[id_at], literal(b"*")):
        return DECLINED
    name = to_bytes(call.argv[option_at + 1])
    if words == 3:
        message = to_bytes(call.argv[option_at + 2])
    else:
        message = producers.message_of([to_bytes(pairs[index]) for index in range(count)])
    if (earlier := producers.find(name, message, call.now_ms)) is not None:
        return _repeat(call, stream, name, message, earlier)
    if not (name and message and _choose_id(literal(b"*"), split_id(stream.last_id), call.now_ms, &entry_id)):
        return DECLINED

    _append(call, stream, entry_id, pairs, count)
    producers.record(name, message, stream.last_id)
    call.has_uncounted_change = True
    write_id(&call.reply, stream.last_id)
    cdef Py_ssize_t dropped = _trim(call, stream, &cap, threshold)
    call.touch()
    call.changed("xadd", 1)
    if dropped:
        call.announce("xtrim")
    if call.is_propagating:
        write_id(_begin_for_key(call, b"XADD", 3 + count), stream.last_id)
        for index in range(count):
            write_bulk(&call.propagated, pairs[index])
        _propagate_record(call, name, message, stream.last_id)
        if dropped:
            write_bulk(_begin_for_key(call, b"XTRIM", 4), literal(b"MAXLEN"))
            write_bulk_integer(&call.propagated, stream.length)
    return DONE


cdef Outcome _repeat(NativeCall call, StreamEntries stream, name, message, entry_id) except FAILED:
    if call.is_propagating:
        if not stream.has(entry_id):
            return DECLINED
        _propagate_record(call, name, message, entry_id)
    stream.producers.duplicates += 1
    write_id(&call.reply, entry_id)
    call.touch()
    call.changed_unwatched(None, 1)
    return DONE


cdef Outcome xidmprecord(NativeCall call) except FAILED:
    """For a new message."""
    stream = call.find_for_change()
    entry_id = parse_id(call.argv[4], False)
    producers = _producers_in(stream)
    name = to_bytes(call.argv[2])
    message = to_bytes(call.argv[3])
    if producers is None or entry_id is None or not (name and message):
        return DECLINED
    if not (<StreamEntries>stream).has(entry_id) or producers.find(name, message, 0) is not None:
        return DECLINED
    producers.record(name, message, entry_id)
    write_ok(&call.reply)
    call.touch()
    call.changed_unwatched(None, 1)
    if call.is_propagating:
        _propagate_record(call, name, message, entry_id)
    return DONE


cdef Buffer* _begin_for_key(NativeCall call, const char* name, Py_ssize_t words) except NULL:
    write_bulk(begin_command(call, name, words), call.argv[1])
    return &call.propagated


cdef int _propagate_record(NativeCall call, bytes name, bytes message, entry_id) except -1:
    write_bulk(_begin_for_key(call, b"XIDMPRECORD", 5), slice_of(name))
    write_bulk(&call.propagated, slice_of(message))
    return write_id(&call.propagated, entry_id)


HANDLERS |= {
    "XADD": handler(xadd),
    "XDEL": handler(xdel),
    "XIDMPRECORD": handler(xidmprecord),
    "XTRIM": handler(xtrim),
}

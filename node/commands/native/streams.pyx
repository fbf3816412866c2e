"""XADD and XTRIM, if the stream exists. Python drops the nodes of an approximate trim."""

from libc.stdint cimport UINT64_MAX, int64_t, uint64_t
from libc.string cimport memchr

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.stream_ids cimport parse_id, write_id
from shoal.node.dataset.native.stream_append cimport MAX_ID_BYTES, EntryId, NodeFiller, format_id, join_id
from shoal.node.resp.native.buffer cimport Slice, equals, is_keyword, literal, parse_integer, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer, write_integer

from shoal.node.dataset.types import stream_nodes, streams

cdef object Stream = streams.Stream, Trim = streams.Trim
cdef Py_ssize_t OFFSET_BYTES = stream_nodes.OFFSET_BYTES


cdef struct Cap:
    # `MAXLEN | MINID [= | ~] threshold`
    int threshold_at  # 0 if there is none
    bint is_by_id, is_approximate
    int64_t surplus  # of an exact MAXLEN, in entries


cdef bint _parse_cap(NativeCall call, int position, stream, int added, Cap* cap) except -1:
    """Read the cap, if one is at this position. Returns False if it would trim more than a `surplus`."""
    cdef int64_t max_length, length
    cap[0] = Cap(0, is_keyword(call.argv[position], b"minid"), False, 0)
    if not (cap.is_by_id or is_keyword(call.argv[position], b"maxlen")):
        return True
    cap.is_approximate = equals(call.argv[position + 1], literal(b"~"))
    cap.threshold_at = position + 1 + (cap.is_approximate or equals(call.argv[position + 1], literal(b"=")))
    if cap.threshold_at == call.argc or (first := stream.nodes.first()) is None:
        return False
    if cap.is_by_id:
        min_id = parse_id(call.argv[cap.threshold_at], False)
        return min_id is not None and min_id <= (first.last_id if cap.is_approximate else first.first_id)
    if not parse_integer(call.argv[cap.threshold_at], &max_length) or max_length < 0:
        return False
    length = <int64_t>stream.length + added
    if cap.is_approximate:
        return length <= max_length or length - len(first.offsets) < max_length
    cap.surplus = max(length - max_length, 0)
    return cap.surplus <= MAX_ELEMENTS


cdef Outcome xtrim(NativeCall call) except FAILED:
    """Handles the usual case that there is nothing to trim."""
    stream = call.find_for_change()
    cdef Cap cap
    if type(stream) is not Stream or not _parse_cap(call, 2, stream, 0, &cap):
        return DECLINED
    if cap.threshold_at != call.argc - 1 or cap.surplus:
        return DECLINED
    write_integer(&call.reply, 0)
    call.count_growth(0)
    call.touch()
    return DONE


cdef Outcome xadd(NativeCall call) except FAILED:
    stream = call.find_for_change()
    if type(stream) is not Stream or call.argc > MAX_ELEMENTS:
        return DECLINED
    cdef NodeFiller filler = stream.filler
    if filler is None or filler.limits is not call.session.encoding_limits.stream_nodes:
        return DECLINED
    if filler.last_id != stream.last_id:  # a plug-in may have assigned it
        return DECLINED
    cdef int cap_at = 2 + is_keyword(call.argv[2], b"nomkstream")
    cdef Cap cap
    if not _parse_cap(call, cap_at, stream, 1, &cap):
        return DECLINED
    cdef int id_at = cap.threshold_at + 1 if cap.threshold_at else cap_at, count = call.argc - id_at - 1
    if count < 2 or count % 2:
        return DECLINED
    cdef const Slice* pairs = call.argv + id_at + 1
    cdef EntryId entry_id
    if not _choose_id(call.argv[id_at], filler.last, call.now_ms, &entry_id):
        return DECLINED

    cdef char[MAX_ID_BYTES] space
    cdef Slice id_text = format_id(space, entry_id)
    write_bulk(&call.reply, id_text)
    if call.is_propagating:
        _propagate(call, stream, &cap, id_at, id_text)
    call.touch()
    _append(call, stream, filler, entry_id, pairs, count)
    if cap.surplus:
        stream.trim(Trim(stream.length - cap.surplus))
        call.has_uncounted_change = True
    call.changes += 1
    return DONE


cdef int _append(
    NativeCall call, stream, NodeFiller filler, EntryId entry_id, const Slice* pairs, int count
) except -1:
    """A faster `Stream.append`, which calls it only to start a new node."""
    if filler.has_room(pairs, count):
        length, entries_added = stream.length + 1, stream.entries_added + 1
        call.count_growth(filler.write(entry_id, pairs, count) + OFFSET_BYTES)
        stream.length, stream.entries_added, stream.last_id = length, entries_added, filler.last_id
    else:
        texts = [to_bytes(pairs[index]) for index in range(count)]
        stream.append(join_id(entry_id), tuple(texts), filler.limits)
    return 0


cdef bint _choose_id(Slice text, EntryId last, int64_t now_ms, EntryId* chosen) noexcept:
    """Read `*` or `ms-seq`. Returns False for other forms, and unless the id is greater than `last`."""
    cdef const char* dash = <const char*>memchr(text.data, c'-', text.size)
    cdef int64_t milliseconds = now_ms, sequence = 0
    if dash is not NULL:
        if not parse_integer(Slice(text.data, dash - text.data), &milliseconds):
            return False
        if not parse_integer(Slice(dash + 1, text.data + text.size - dash - 1), &sequence) or sequence < 0:
            return False
    elif not equals(text, literal(b"*")):
        return False
    elif <uint64_t>now_ms <= last.milliseconds:
        chosen[0] = EntryId(last.milliseconds, last.sequence + 1)
        return last.sequence < UINT64_MAX
    chosen[0] = EntryId(milliseconds, sequence)
    if chosen.milliseconds == last.milliseconds:
        return chosen.sequence > last.sequence
    return chosen.milliseconds > last.milliseconds


cdef int _propagate(NativeCall call, stream, const Cap* cap, int id_at, Slice id_text) except -1:
    """Replace an automatic id and an approximate trim by their results."""
    cdef int position
    if not cap.is_approximate and equals(call.argv[id_at], id_text):
        return 0
    write_array(&call.propagated, call.argc)
    write_bulk(&call.propagated, literal(b"XADD"))
    for position in range(1, call.argc):
        if not cap.is_approximate or not cap.threshold_at - 1 <= position <= cap.threshold_at:
            write_bulk(&call.propagated, id_text if position == id_at else call.argv[position])
        elif position < cap.threshold_at:
            write_bulk(&call.propagated, literal(b"="))
        elif cap.is_by_id:
            write_id(&call.propagated, stream.trimmed_to)
        else:
            write_bulk_integer(&call.propagated, stream.length + 1)
    return 0


HANDLERS = {"XADD": handler(xadd), "XTRIM": handler(xtrim)}

"""XADD, if the stream exists and nothing has to be trimmed."""

from libc.stdint cimport UINT64_MAX, int64_t, uint64_t
from libc.string cimport memchr

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.dataset.native.stream_append cimport MAX_ID_BYTES, EntryId, NodeFiller, format_id, join_id
from shoal.node.resp.native.buffer cimport Slice, equals, is_keyword, literal, parse_integer, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer

from shoal.node.dataset.types import stream_nodes, streams

cdef object Stream = streams.Stream
cdef Py_ssize_t OFFSET_BYTES = stream_nodes.OFFSET_BYTES

cdef enum:
    # The positions in `XADD key MAXLEN ~ count id`
    OPERATOR_AT = 3
    COUNT_AT = 4


cdef Outcome xadd(NativeCall call) except FAILED:
    stream = call.find_for_change()
    if type(stream) is not Stream or call.argc > MAX_ELEMENTS:
        return DECLINED
    cdef NodeFiller filler = stream.filler
    if filler is None or filler.limits is not call.session.encoding_limits.stream_nodes:
        return DECLINED
    if filler.last_id != stream.last_id:  # a plug-in may have assigned it
        return DECLINED
    cdef bint has_cap = is_keyword(call.argv[2], b"maxlen")
    cdef int id_at = COUNT_AT + 1 if has_cap else 2, count = call.argc - id_at - 1
    if count < 2 or count % 2 or (has_cap and not _stays_within_cap(call, stream)):
        return DECLINED
    cdef const Slice* pairs = call.argv + id_at + 1
    cdef EntryId entry_id
    if not _choose_id(call.argv[id_at], filler.last, call.now_ms, &entry_id):
        return DECLINED

    cdef char[MAX_ID_BYTES] space
    cdef Slice id_text = format_id(space, entry_id)
    write_bulk(&call.reply, id_text)
    if call.is_propagating:
        _propagate(call, id_at, id_text, stream.length + 1)
    call.touch()
    _append(call, stream, filler, entry_id, pairs, count)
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


cdef bint _stays_within_cap(NativeCall call, stream) except -1:
    """Whether `MAXLEN ~ count` or `MAXLEN = count` trims nothing after one more entry."""
    cdef bint is_approximate = equals(call.argv[OPERATOR_AT], literal(b"~"))
    cdef int64_t cap, length = stream.length + 1
    if not (is_approximate or equals(call.argv[OPERATOR_AT], literal(b"="))):
        return False
    if not parse_integer(call.argv[COUNT_AT], &cap):
        return False
    return length <= cap or (is_approximate and length - len(stream.nodes.peekitem(0)[1].offsets) < cap)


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


cdef int _propagate(NativeCall call, int id_at, Slice id_text, int64_t length) except -1:
    """Replace an automatic id and an approximate trim by their results."""
    cdef bint is_approximate = id_at > COUNT_AT and equals(call.argv[OPERATOR_AT], literal(b"~"))
    cdef int position
    if not is_approximate and equals(call.argv[id_at], id_text):
        return 0
    write_array(&call.propagated, call.argc)
    write_bulk(&call.propagated, literal(b"XADD"))
    for position in range(1, call.argc):
        if is_approximate and position == OPERATOR_AT:
            write_bulk(&call.propagated, literal(b"="))
        elif is_approximate and position == COUNT_AT:
            write_bulk_integer(&call.propagated, length)
        else:
            write_bulk(&call.propagated, id_text if position == id_at else call.argv[position])
    return 0


HANDLERS = {"XADD": handler(xadd)}

"""Bitmaps and HyperLogLogs: strings that change in place. Python creates them and makes them mutable."""

from libc.stdint cimport int64_t, uint8_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.string_views cimport is_valid_bit, recount_string, view_string
from shoal.node.dataset.native cimport hll_loops
from shoal.node.resp.native.buffer cimport Slice, parse_integer, to_bytes
from shoal.node.resp.native.writer cimport write_integer

from shoal.node.dataset.types.hyperloglog import CorruptSketchError

cdef enum:
    MAX_GROWTH_BYTES = MAX_REPLY_BYTES
    # As in `types/hyperloglog.py`
    CARDINALITY_AT = 8
    OUT_OF_DATE_AT = 15
    OUT_OF_DATE = 0x80


cdef inline bytearray _as_mutable(found):
    """Return None if the handler must decline."""
    return <bytearray>found if type(found) is bytearray else None


cdef Outcome _finish_write(
    NativeCall call, str event, bytearray value, bint may_resize, int changes
) except FAILED:
    recount_string(call, value, may_resize)
    call.touch()
    call.changed(event, changes)
    return DONE


# --- bitmaps -----------------------------------------------------------------------------------------


cdef inline bint _parse_offset(NativeCall call, int64_t* offset) except -1:
    return parse_integer(call.argv[2], offset) and is_valid_bit(call, offset[0])


cdef Outcome setbit(NativeCall call) except FAILED:
    cdef bytearray value = _as_mutable(call.find_for_change())
    cdef int64_t offset = 0, bit = 0
    if value is None or not _parse_offset(call, &offset):
        return DECLINED
    cdef Py_ssize_t at = offset >> 3, growth = at + 1 - len(value)
    if not parse_integer(call.argv[3], &bit) or not 0 <= bit <= 1 or growth > MAX_GROWTH_BYTES:
        return DECLINED
    if growth > 0:
        value.extend(bytes(growth))
    cdef int mask = 0x80 >> (offset & 7), byte = value[at]
    cdef bint old = byte & mask != 0
    value[at] = byte | mask if bit else byte & ~mask
    write_integer(&call.reply, old)
    return _finish_write(call, "setbit", value, growth > 0, growth > 0 or old != bit)


cdef Outcome getbit(NativeCall call) except FAILED:
    cdef int64_t offset = 0
    cdef Slice text
    if not _parse_offset(call, &offset):
        return DECLINED
    if not call.look_up(1) or not view_string(call.place.entry, &text):
        return DECLINED
    cdef uint8_t byte = text.data[offset >> 3] if offset >> 3 < text.size else 0
    write_integer(&call.reply, byte >> 7 - (offset & 7) & 1)
    call.count_read()
    return DONE


# --- HyperLogLogs ------------------------------------------------------------------------------------


cdef Outcome pfadd(NativeCall call) except FAILED:
    cdef bytearray sketch = _as_mutable(call.find_for_change())
    cdef int position, changes = 0
    if sketch is None or call.argc > MAX_ELEMENTS or not hll_loops.is_sketch(sketch):
        return DECLINED
    cdef int64_t sparse_max_bytes = call.session.encoding_limits.hll_sparse_max_bytes
    try:
        if call.argc > 3:  # a later element must not be the first to meet a corrupt run
            hll_loops.check_runs(sketch)
        for position in range(2, call.argc):
            changes += hll_loops.add(sketch, to_bytes(call.argv[position]), sparse_max_bytes)
    except CorruptSketchError:
        return DECLINED
    if changes:
        sketch[OUT_OF_DATE_AT] |= OUT_OF_DATE
    write_integer(&call.reply, changes > 0)
    return _finish_write(call, "pfadd", sketch, changes > 0, changes)


cdef Outcome pfcount(NativeCall call) except FAILED:
    """Handles one key."""
    cdef bytearray sketch = _as_mutable(call.find())
    cdef int64_t cardinality = 0
    cdef int index
    if sketch is None or call.argc > 2 or not hll_loops.is_sketch(sketch):
        return DECLINED
    if sketch[OUT_OF_DATE_AT] & OUT_OF_DATE:
        if call.find_for_change() is not sketch:
            return DECLINED
        try:
            cardinality = hll_loops.count(sketch)
        except CorruptSketchError:
            return DECLINED
        for index in range(8):
            sketch[CARDINALITY_AT + index] = cardinality >> 8 * index & 255
        call.count_growth(0)
        call.changed(None, 1)
    else:
        for index in range(8):
            cardinality |= <int64_t>sketch[CARDINALITY_AT + index] << 8 * index
    write_integer(&call.reply, cardinality)
    call.count_read()
    return DONE


HANDLERS |= {
    "SETBIT": handler(setbit),
    "GETBIT": handler(getbit),
    "PFADD": handler(pfadd),
    "PFCOUNT": handler(pfcount),
}

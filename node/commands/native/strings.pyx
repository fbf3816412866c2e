"""GET, SET, INCR and their variants."""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t

from shoal.node.commands.native.call cimport (
    DECLINED,
    DONE,
    FAILED,
    MAX_REPLY_BYTES,
    NativeCall,
    Outcome,
    handler,
)
from shoal.node.commands.native.float_sums cimport MAX_SUM_BYTES, add_floats
from shoal.node.commands.native.keys cimport may_change_all, parse_expiry
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, Entry, expiry_of, is_due, object_of, payload_of
from shoal.node.resp.native.buffer cimport (
    MAX_INTEGER_BYTES,
    Slice,
    format_integer,
    is_keyword,
    literal,
    parse_integer,
    slice_of,
)
from shoal.node.resp.native.writer cimport (
    write_array,
    write_bulk,
    write_bulk_integer,
    write_integer,
    write_null,
    write_ok,
)


cdef enum:
    MAX_COPIED_BYTES = 16 * 1024  # the Python GET returns the stored object, which is then sent as it is


cdef struct SetOptions:
    bint if_missing, if_exists, keeps_expiry
    int64_t expiry_ms


# --- reading -----------------------------------------------------------------------------------------


cdef inline bint _read_string(const Entry* entry, Slice* text) noexcept:
    """Returns False if the value is not `bytes`. A missing key reads as empty."""
    if entry is NULL:
        text[0] = literal(b"")
    elif not entry.has_object:
        text[0] = payload_of(entry)
    elif type(<object>object_of(entry)) is bytes:
        text[0] = slice_of(<bytes>object_of(entry))
    else:
        return False
    return True


cdef inline bint _reply_with_string(NativeCall call, int position, Py_ssize_t room) except -1:
    cdef Slice text
    if not call.look_up(position) or not _read_string(call.place.entry, &text) or text.size > room:
        return False
    if call.place.entry is NULL:
        write_null(&call.reply, call.resp)
    else:
        write_bulk(&call.reply, text)
    return True


cdef Outcome get(NativeCall call) except FAILED:
    if not _reply_with_string(call, 1, MAX_COPIED_BYTES):
        return DECLINED
    call.count_read()
    return DONE


cdef Outcome mget(NativeCall call) except FAILED:
    cdef Py_ssize_t limit = call.reply.size + MAX_REPLY_BYTES
    cdef int position
    call.prefetch_keys(1)
    write_array(&call.reply, call.argc - 1)
    for position in range(1, call.argc):
        if not _reply_with_string(call, position, limit - call.reply.size):
            return DECLINED
    for position in range(1, call.argc):
        call.look_up(position)
        call.count_read()
    return DONE


cdef Outcome string_length(NativeCall call) except FAILED:
    cdef Slice text
    if not call.look_up(1) or not _read_string(call.place.entry, &text):
        return DECLINED
    call.count_read()
    write_integer(&call.reply, text.size)
    return DONE


# --- writing -----------------------------------------------------------------------------------------


cdef Outcome set_(NativeCall call) except FAILED:
    cdef SetOptions options = SetOptions(False, False, False, NO_EXPIRY)
    return _set(call, call.argv[2], options) if _parse_options(call, &options) else DECLINED


cdef inline bint _parse_options(NativeCall call, SetOptions* options) noexcept:
    """Accept at most one condition and one option for the expiry."""
    cdef int position = 3, conditions = 0, expirations = 0
    cdef Slice option
    while position < call.argc:
        option = call.argv[position]
        position += 1
        if is_keyword(option, b"nx") or is_keyword(option, b"xx"):
            options.if_missing, options.if_exists = is_keyword(option, b"nx"), is_keyword(option, b"xx")
            conditions += 1
            continue
        expirations += 1
        options.keeps_expiry = is_keyword(option, b"keepttl")
        if not options.keeps_expiry:
            if position == call.argc:
                return False
            options.expiry_ms = _parse_expiration(call, option, call.argv[position])
            if options.expiry_ms == NO_EXPIRY:
                return False
            position += 1
    return conditions <= 1 and expirations <= 1


cdef int64_t _parse_expiration(NativeCall call, Slice unit, Slice amount) noexcept:
    if is_keyword(unit, b"ex"):
        return parse_expiry(call, amount, 1000, call.now_ms)
    if is_keyword(unit, b"px"):
        return parse_expiry(call, amount, 1, call.now_ms)
    if is_keyword(unit, b"exat"):
        return parse_expiry(call, amount, 1000, 0)
    if is_keyword(unit, b"pxat"):
        return parse_expiry(call, amount, 1, 0)
    return NO_EXPIRY


cdef inline Outcome _set(NativeCall call, Slice value, SetOptions options) except FAILED:
    if not call.look_up_for_change(1):
        return DECLINED
    cdef Entry* old = call.place.entry
    if (options.if_exists and old is NULL) or (options.if_missing and old is not NULL):
        call.touch()
        write_null(&call.reply, call.resp)
        return DONE
    if call.argc > 3 and call.is_propagating:
        _propagate_set(call, value, options)
    write_ok(&call.reply)
    if options.keeps_expiry and old is not NULL:
        options.expiry_ms = expiry_of(old)
    call.store_string(value, options.expiry_ms)
    return DONE


cdef int _propagate_set(NativeCall call, Slice value, SetOptions options) except -1:
    """Leave out the condition, and make the expiry absolute."""
    write_array(&call.propagated, 5 if options.expiry_ms != NO_EXPIRY else 3 + options.keeps_expiry)
    write_bulk(&call.propagated, literal(b"SET"))
    write_bulk(&call.propagated, call.argv[1])
    write_bulk(&call.propagated, value)
    if options.keeps_expiry:
        write_bulk(&call.propagated, literal(b"KEEPTTL"))
    elif options.expiry_ms != NO_EXPIRY:
        write_bulk(&call.propagated, literal(b"PXAT"))
        write_bulk_integer(&call.propagated, options.expiry_ms)


cdef Outcome _set_with_ttl(NativeCall call, int64_t scale) except FAILED:
    cdef int64_t at_ms = parse_expiry(call, call.argv[2], scale, call.now_ms)
    if at_ms == NO_EXPIRY:
        return DECLINED
    return _set(call, call.argv[3], SetOptions(False, False, False, at_ms))


cdef Outcome setex(NativeCall call) except FAILED:
    return _set_with_ttl(call, 1000)


cdef Outcome psetex(NativeCall call) except FAILED:
    return _set_with_ttl(call, 1)


cdef Outcome setnx(NativeCall call) except FAILED:
    if not call.look_up_for_change(1):
        return DECLINED
    write_integer(&call.reply, call.place.entry is NULL)
    if call.place.entry is NULL:
        call.store_string(call.argv[2], NO_EXPIRY)
    else:
        call.touch()
    return DONE


cdef Outcome mset(NativeCall call) except FAILED:
    cdef int position
    if call.argc % 2 == 0 or not may_change_all(call, 2):
        return DECLINED
    for position in range(1, call.argc, 2):
        call.look_up(position)
        call.store_string(call.argv[position + 1], NO_EXPIRY)
    write_ok(&call.reply)
    return DONE


# --- counters ----------------------------------------------------------------------------------------


cdef Outcome _add(NativeCall call, int64_t amount) except FAILED:
    cdef char[MAX_INTEGER_BYTES] space
    cdef int64_t number = 0, expiry_ms = NO_EXPIRY
    if not call.look_up_for_change(1):
        return DECLINED
    cdef Entry* old = call.place.entry
    if old is not NULL:
        if old.has_object or is_due(old, call.now_ms) or not parse_integer(payload_of(old), &number):
            return DECLINED
        expiry_ms = expiry_of(old)
    if (amount > 0 and number > INT64_MAX - amount) or (amount < 0 and number < INT64_MIN - amount):
        return DECLINED
    write_integer(&call.reply, number + amount)
    call.store_string(format_integer(space, number + amount), expiry_ms)
    return DONE


cdef Outcome incr(NativeCall call) except FAILED:
    return _add(call, 1)


cdef Outcome decr(NativeCall call) except FAILED:
    return _add(call, -1)


cdef Outcome incrby(NativeCall call) except FAILED:
    cdef int64_t amount
    return _add(call, amount) if parse_integer(call.argv[2], &amount) else DECLINED


cdef Outcome decrby(NativeCall call) except FAILED:
    cdef int64_t amount
    return _add(call, -amount) if parse_integer(call.argv[2], &amount) and amount != INT64_MIN else DECLINED


cdef Outcome incrbyfloat(NativeCall call) except FAILED:
    cdef char[MAX_SUM_BYTES] space
    cdef Slice total
    if not call.look_up_for_change(1):
        return DECLINED
    cdef Entry* old = call.place.entry
    if old is not NULL and (old.has_object or is_due(old, call.now_ms)):
        return DECLINED
    if not add_floats(literal(b"0") if old is NULL else payload_of(old), call.argv[2], space, &total):
        return DECLINED
    write_bulk(&call.reply, total)
    if call.is_propagating:
        _propagate_set(call, total, SetOptions(False, False, True, NO_EXPIRY))
    call.store_string(total, NO_EXPIRY if old is NULL else expiry_of(old))
    return DONE


HANDLERS = {
    "GET": handler(get),
    "MGET": handler(mget),
    "STRLEN": handler(string_length),
    "SET": handler(set_),
    "SETEX": handler(setex),
    "PSETEX": handler(psetex),
    "SETNX": handler(setnx),
    "MSET": handler(mset),
    "INCR": handler(incr),
    "DECR": handler(decr),
    "INCRBY": handler(incrby),
    "DECRBY": handler(decrby),
    "INCRBYFLOAT": handler(incrbyfloat),
}

"""INCR and its variants."""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.commands.native.float_sums cimport MAX_SUM_BYTES, add_floats
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, Entry, expiry_of, is_due, payload_of
from shoal.node.resp.native.buffer cimport (
    MAX_INTEGER_BYTES, Slice, format_integer, is_keyword, literal, parse_integer
)
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer


cdef inline bint _look_up_counter(NativeCall call, int64_t amount, int64_t* number) except -1:
    """Read the first key, to which the amount is about to be added. If the result is False, decline."""
    if not call.look_up_for_change(1):
        return False
    cdef Entry* old = call.place.entry
    number[0] = 0
    if old is not NULL:
        if old.has_object or is_due(old, call.now_ms) or not parse_integer(payload_of(old), number):
            return False
    return number[0] <= INT64_MAX - amount if amount > 0 else number[0] >= INT64_MIN - amount


cdef inline int64_t _old_expiry(NativeCall call) noexcept:
    return NO_EXPIRY if call.place.entry is NULL else expiry_of(call.place.entry)


cdef Outcome _add(NativeCall call, int64_t amount) except FAILED:
    cdef char[MAX_INTEGER_BYTES] space
    cdef int64_t number = 0
    if not _look_up_counter(call, amount, &number):
        return DECLINED
    write_integer(&call.reply, number + amount)
    call.store_string(format_integer(space, number + amount), _old_expiry(call))
    call.changed("incrby", 1)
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
    propagate_set(call, total, True, NO_EXPIRY)
    call.store_string(total, _old_expiry(call))
    call.changed("incrbyfloat", 1)
    return DONE


# --- INCREX ------------------------------------------------------------------------------------------


cdef enum:
    # Its options
    BYINT
    LBOUND
    UBOUND
    EXPIRY
    ENX
    OPTION_COUNT


cdef int _option_of(Slice word) noexcept:
    """Any other word is taken for the unit of an expiry."""
    if is_keyword(word, b"byint"):
        return BYINT
    if is_keyword(word, b"lbound"):
        return LBOUND
    if is_keyword(word, b"ubound"):
        return UBOUND
    return ENX if is_keyword(word, b"enx") else EXPIRY


cdef bint _parse_increx(NativeCall call, int64_t* given) noexcept:
    """Fill in the number of each option, which may come once."""
    cdef int option, position = 2, seen = 0
    given[BYINT] = 1
    given[LBOUND] = INT64_MIN
    given[UBOUND] = INT64_MAX
    given[EXPIRY] = NO_EXPIRY
    given[ENX] = False
    while position < call.argc:
        option = _option_of(call.argv[position])
        position += 1 if option == ENX else 2
        if position > call.argc or seen >> option & 1:
            return False
        seen |= 1 << option
        if option == ENX:
            given[ENX] = True
        elif option == EXPIRY:
            given[EXPIRY] = parse_expiration(call, call.argv[position - 2], call.argv[position - 1])
            if given[EXPIRY] <= call.now_ms:
                return False
        elif not parse_integer(call.argv[position - 1], given + option):
            return False
    return given[LBOUND] <= given[UBOUND] and (given[EXPIRY] != NO_EXPIRY or not given[ENX])


cdef Outcome increx(NativeCall call) except FAILED:
    cdef char[MAX_INTEGER_BYTES] space
    cdef int64_t[OPTION_COUNT] given
    cdef int64_t number = 0
    if not (_parse_increx(call, given) and _look_up_counter(call, given[BYINT], &number)):
        return DECLINED
    cdef bint is_within = given[LBOUND] <= number + given[BYINT] <= given[UBOUND]
    cdef int64_t amount = given[BYINT] if is_within else 0
    write_array(&call.reply, 2)
    write_integer(&call.reply, number + amount)
    write_integer(&call.reply, amount)
    if not is_within:
        call.touch()
        return DONE
    cdef Slice text = format_integer(space, number + amount)
    cdef bint keeps_expiry = given[EXPIRY] == NO_EXPIRY or (given[ENX] and _old_expiry(call) != NO_EXPIRY)
    propagate_set(call, text, keeps_expiry, NO_EXPIRY if keeps_expiry else given[EXPIRY])
    call.store_string(text, _old_expiry(call) if keeps_expiry else given[EXPIRY])
    call.changed("incrby", 1)
    if not keeps_expiry:
        call.announce("expire")
    return DONE


HANDLERS |= {
    "INCR": handler(incr),
    "DECR": handler(decr),
    "INCRBY": handler(incrby),
    "DECRBY": handler(decrby),
    "INCRBYFLOAT": handler(incrbyfloat),
    "INCREX": handler(increx),
}

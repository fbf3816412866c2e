"""GET, SET and their variants, and DELEX."""

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_COPIED_BYTES, MAX_REPLY_BYTES, Outcome, handler
)
from shoal.node.commands.native.string_views cimport view_string
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, Entry, expiry_of, value_of
from shoal.node.resp.native.buffer cimport equals, is_keyword, literal
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_bulk_integer, write_integer, write_null, write_ok
)

cdef enum Condition:
    ALWAYS
    IF_MISSING
    IF_EXISTS
    IF_EQUAL
    IF_DIFFERENT


cdef struct SetOptions:
    Condition condition
    const Slice* compared
    bint gets, keeps_expiry
    int64_t expiry_ms


cdef inline SetOptions _with_expiry(int64_t expiry_ms) noexcept:
    return SetOptions(ALWAYS, NULL, False, False, expiry_ms)


cdef Condition _parse_condition(Slice word) noexcept:
    """Returns ALWAYS for any other word."""
    if is_keyword(word, b"nx"):
        return IF_MISSING
    if is_keyword(word, b"xx"):
        return IF_EXISTS
    if is_keyword(word, b"ifeq"):
        return IF_EQUAL
    return IF_DIFFERENT if is_keyword(word, b"ifne") else ALWAYS


cdef inline bint _evaluate(
    const Entry* entry, Condition condition, const Slice* compared, bint* holds
) except -1:
    """See `conditions.py`. Returns False if a comparison meets another type."""
    cdef Slice text
    if compared is NULL:
        holds[0] = condition == ALWAYS or (entry is NULL) == (condition == IF_MISSING)
    elif view_string(entry, &text):
        holds[0] = (entry is not NULL and equals(text, compared[0])) == (condition == IF_EQUAL)
    else:
        return False
    return True


# --- reading -----------------------------------------------------------------------------------------


cdef inline bint _reply_with_string(NativeCall call, int position, Py_ssize_t room) except -1:
    cdef Slice text
    if not call.look_up(position) or not view_string(call.place.entry, &text):
        return False
    if text.size > MAX_COPIED_BYTES:
        value = value_of(call.place.entry)
        if type(value) is bytes and call.attach(<bytes>value):
            return True
    if text.size > room:
        return False
    if call.place.entry is NULL:
        write_null(&call.reply, call.resp)
    else:
        write_bulk(&call.reply, text)
    return True


cdef Outcome get(NativeCall call) except FAILED:
    if not _reply_with_string(call, 1, MAX_REPLY_BYTES):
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
    if not call.look_up(1) or not view_string(call.place.entry, &text):
        return DECLINED
    call.count_read()
    write_integer(&call.reply, text.size)
    return DONE


# --- writing -----------------------------------------------------------------------------------------


cdef Outcome set_(NativeCall call) except FAILED:
    cdef SetOptions options = _with_expiry(NO_EXPIRY)
    return _set(call, call.argv[2], options) if _parse_options(call, &options) else DECLINED


cdef inline bint _parse_options(NativeCall call, SetOptions* options) noexcept:
    """Accept at most one condition and one option for the expiry."""
    cdef int position = 3, conditions = 0, expirations = 0
    cdef Condition condition
    cdef Slice option
    while position < call.argc:
        option = call.argv[position]
        position += 1
        condition = _parse_condition(option)
        if condition != ALWAYS:
            options.condition = condition
            conditions += 1
            if condition == IF_EQUAL or condition == IF_DIFFERENT:
                options.compared = call.argv + position
                position += 1
        elif is_keyword(option, b"get"):
            options.gets = True
        elif is_keyword(option, b"keepttl"):
            options.keeps_expiry = True
            expirations += 1
        elif position < call.argc:
            options.expiry_ms = parse_expiration(call, option, call.argv[position])
            if options.expiry_ms == NO_EXPIRY:
                return False
            position += 1
            expirations += 1
        else:
            return False
    return position == call.argc and conditions <= 1 and expirations <= 1


cdef int64_t parse_expiration(NativeCall call, Slice unit, Slice amount) noexcept:
    """`parse_expiry` for EX, PX, EXAT or PXAT."""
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
    cdef bint holds = True
    if not call.look_up_for_change(1):
        return DECLINED
    cdef Entry* old = call.place.entry
    if not _evaluate(old, options.condition, options.compared, &holds):
        return DECLINED
    if options.gets:
        if get(call) == DECLINED:
            return DECLINED
    elif holds:
        write_ok(&call.reply)
    else:
        call.touch()
        write_null(&call.reply, call.resp)
    if not holds:
        return DONE
    if call.argc > 3 or options.gets:
        propagate_set(call, value, options.keeps_expiry, options.expiry_ms)
    cdef bint keeps_expiry = options.keeps_expiry and old is not NULL
    call.store_string(value, expiry_of(old) if keeps_expiry else options.expiry_ms)
    call.changed("set", 1)
    if options.expiry_ms != NO_EXPIRY:
        call.announce("expire")
    return DONE


cdef int propagate_set(NativeCall call, Slice value, bint keeps_expiry, int64_t expiry_ms) except -1:
    """Propagate a SET of the first key, without a condition and with an absolute expiry."""
    if not call.is_propagating:
        return 0
    write_array(&call.propagated, 5 if expiry_ms != NO_EXPIRY else 3 + keeps_expiry)
    write_bulk(&call.propagated, literal(b"SET"))
    write_bulk(&call.propagated, call.argv[1])
    write_bulk(&call.propagated, value)
    if keeps_expiry:
        write_bulk(&call.propagated, literal(b"KEEPTTL"))
    elif expiry_ms != NO_EXPIRY:
        write_bulk(&call.propagated, literal(b"PXAT"))
        write_bulk_integer(&call.propagated, expiry_ms)


cdef Outcome _set_with_ttl(NativeCall call, int64_t scale) except FAILED:
    cdef int64_t at_ms = parse_expiry(call, call.argv[2], scale, call.now_ms)
    return DECLINED if at_ms == NO_EXPIRY else _set(call, call.argv[3], _with_expiry(at_ms))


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
        call.changed("set", 1)
    else:
        call.touch()
    return DONE


cdef Outcome mset(NativeCall call) except FAILED:
    if call.argc % 2 == 0 or not may_change_all(call, 2):
        return DECLINED
    write_ok(&call.reply)
    return _set_all(call)


cdef Outcome msetnx(NativeCall call) except FAILED:
    cdef int position
    if call.argc % 2 == 0 or not may_change_all(call, 2):
        return DECLINED
    for position in range(1, call.argc, 2):
        call.look_up(position)
        if call.place.entry is not NULL:
            call.touch()
            write_integer(&call.reply, 0)
            return DONE
    write_integer(&call.reply, 1)
    return _set_all(call)


cdef Outcome _set_all(NativeCall call) except FAILED:
    cdef int position
    for position in range(1, call.argc, 2):
        call.look_up(position)
        call.store_string(call.argv[position + 1], NO_EXPIRY)
        call.changed("set", 1)
    return DONE


# --- reading and writing -----------------------------------------------------------------------------


cdef Outcome getset(NativeCall call) except FAILED:
    return _set(call, call.argv[2], SetOptions(ALWAYS, NULL, True, False, NO_EXPIRY))


cdef Outcome getdel(NativeCall call) except FAILED:
    if not call.look_up_for_change(1) or get(call) == DECLINED:
        return DECLINED
    return DONE if call.place.entry is NULL else _delete(call)


cdef Outcome getex(NativeCall call) except FAILED:
    cdef int64_t at_ms = NO_EXPIRY
    if call.argc == 2:
        return get(call)
    if call.argc == 4:
        at_ms = parse_expiration(call, call.argv[2], call.argv[3])
        if at_ms <= call.now_ms:
            return DECLINED
    elif call.argc > 4 or not is_keyword(call.argv[2], b"persist"):
        return DECLINED
    if not call.look_up_for_change(1) or get(call) == DECLINED:
        return DECLINED
    if call.place.entry is not NULL and (at_ms != NO_EXPIRY or call.place.entry.has_expiry):
        if at_ms == NO_EXPIRY:
            propagate_for_key(call, b"PERSIST")
        set_expiry(call, at_ms)
    return DONE


cdef Outcome delex(NativeCall call) except FAILED:
    cdef Condition condition = _parse_condition(call.argv[2]) if call.argc == 4 else ALWAYS
    return _delete_if(call, condition) if condition == IF_EQUAL or condition == IF_DIFFERENT else DECLINED


cdef Outcome delifeq(NativeCall call) except FAILED:
    return _delete_if(call, IF_EQUAL)


cdef Outcome _delete_if(NativeCall call, Condition condition) except FAILED:
    """Compares with the last argument."""
    cdef bint holds = False
    if not call.look_up_for_change(1):
        return DECLINED
    if call.place.entry is not NULL:
        if not _evaluate(call.place.entry, condition, call.argv + call.argc - 1, &holds):
            return DECLINED
    write_integer(&call.reply, holds)
    call.touch()
    return _delete(call) if holds else DONE


cdef Outcome _delete(NativeCall call) except FAILED:
    propagate_for_key(call, b"DEL")
    call.remove()
    call.changed("del", 1)
    return DONE


HANDLERS |= {
    "GET": handler(get),
    "MGET": handler(mget),
    "STRLEN": handler(string_length),
    "SET": handler(set_),
    "SETEX": handler(setex),
    "PSETEX": handler(psetex),
    "SETNX": handler(setnx),
    "MSET": handler(mset),
    "MSETNX": handler(msetnx),
    "GETSET": handler(getset),
    "GETDEL": handler(getdel),
    "GETEX": handler(getex),
    "DELEX": handler(delex),
    "DELIFEQ": handler(delifeq),
}

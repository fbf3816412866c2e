"""The commands with FIELDS: HEXPIRE, HTTL, HGETEX and their kin. A time in the past is left to Python."""

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.hash_fields cimport (
    expiries_of, expiry_of, fields_in, has_expiries, remove_expiry, skip_expiry_index, write_values
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.tables cimport finish_read, finish_write
from shoal.node.dataset.native cimport expiry_table, table
from shoal.node.dataset.native.table_layout cimport TableData, borrow
from shoal.node.dataset.native.table_values cimport ExpiringHash, HashValue
from shoal.node.resp.native.buffer cimport Slice, is_keyword, literal, parse_integer, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer, write_integer

from shoal.node.commands.hash import field_expiry, options
from shoal.node.dataset.expiry.field_expiry import watch_fields

cdef int64_t LATEST_MS = options.LATEST_MS
cdef int NO_FIELD = field_expiry.NO_FIELD, NO_EXPIRY = field_expiry.NO_EXPIRY

cdef enum:
    INVALID = -1  # instead of a time


# --- arguments -------------------------------------------------------------------------------------------


cdef bint _has_fields_at(NativeCall call, int first, int words_per_field) noexcept:
    """Whether `FIELDS numfields` precedes this position, and counts the remaining arguments."""
    cdef int64_t count
    if not first < call.argc <= MAX_ELEMENTS or not is_keyword(call.argv[first - 2], b"fields"):
        return False
    if not parse_integer(call.argv[first - 1], &count) or not 0 < count <= MAX_ELEMENTS:
        return False
    return count * words_per_field == call.argc - first


cdef int64_t _parse_time(NativeCall call, Slice text, int64_t unit_ms, int64_t base_ms) noexcept:
    cdef int64_t amount
    if not parse_integer(text, &amount) or not 0 <= amount <= (LATEST_MS - base_ms) // unit_ms:
        return INVALID
    cdef int64_t at_ms = base_ms + amount * unit_ms
    return at_ms if at_ms > call.now_ms or call.ignores_expiry else INVALID


cdef int64_t _parse_time_option(NativeCall call, int position) noexcept:
    """Read EX, PX, EXAT or PXAT with its amount, which must not be beyond the arguments."""
    cdef Slice name = call.argv[position], amount = call.argv[position + 1]
    if is_keyword(name, b"ex") or is_keyword(name, b"px"):
        return _parse_time(call, amount, 1000 if is_keyword(name, b"ex") else 1, call.now_ms)
    if is_keyword(name, b"exat") or is_keyword(name, b"pxat"):
        return _parse_time(call, amount, 1000 if is_keyword(name, b"exat") else 1, 0)
    return INVALID


# --- setting and removing expiries -----------------------------------------------------------------------


cdef int _set_expiry(NativeCall call, HashValue value, Slice field, int64_t at_ms) except -1:
    if type(value) is not ExpiringHash:
        value.expiring()
    if expiry_table.put(expiries_of(value), field, at_ms):
        watch_fields(call.db, to_bytes(call.argv[1]), value)
        call.refresh()


cdef int _begin_command(NativeCall call, const char* name, int more_words) except -1:
    """Start to propagate another command on the same key."""
    write_array(&call.propagated, 2 + more_words)
    write_bulk(&call.propagated, literal(name))
    write_bulk(&call.propagated, call.argv[1])


cdef int _propagate_rest(NativeCall call, int first, int words_per_field) except -1:
    """Add the arguments from a position on. Unless `words_per_field` is 0, FIELDS precedes them."""
    cdef int position
    if words_per_field:
        write_bulk(&call.propagated, literal(b"FIELDS"))
        write_bulk_integer(&call.propagated, (call.argc - first) // words_per_field)
    for position in range(first, call.argc):
        write_bulk(&call.propagated, call.argv[position])


cdef Outcome _expire(NativeCall call, int64_t unit_ms, int64_t base_ms) except FAILED:
    cdef Slice condition = call.argv[3]
    cdef bint is_nx = is_keyword(condition, b"nx"), is_xx = is_keyword(condition, b"xx")
    cdef bint is_gt = is_keyword(condition, b"gt"), is_lt = is_keyword(condition, b"lt")
    cdef int position, first = 5 + (is_nx or is_xx or is_gt or is_lt)
    at_ms = <object>_parse_time(call, call.argv[2], unit_ms, base_ms)
    found = _find_hash_for_change(call)
    cdef TableData* fields = fields_in(call, found, &EMPTY)
    if fields is NULL or at_ms == INVALID or not _has_fields_at(call, first, 1):
        return DECLINED

    cdef list done = []
    cdef bint is_allowed
    write_array(&call.reply, call.argc - first)
    for position in range(first, call.argc):
        if not table.contains(fields, call.argv[position]):
            write_integer(&call.reply, NO_FIELD)
            continue
        if first == 5:
            is_allowed = True
        elif (old_ms := expiry_of(found, call.argv[position])) is None:
            is_allowed = is_nx or is_lt
        else:
            is_allowed = is_xx or (is_gt and at_ms > old_ms) or (is_lt and at_ms < old_ms)
        write_integer(&call.reply, is_allowed)
        if is_allowed:
            _set_expiry(call, found, call.argv[position], at_ms)
            done.append(position)
    if done and call.is_propagating:
        _begin_command(call, b"HPEXPIREAT", first - 2 + len(done))
        write_bulk_integer(&call.propagated, at_ms)
        if first > 5:
            write_bulk(&call.propagated, condition)
        write_bulk(&call.propagated, literal(b"FIELDS"))
        write_bulk_integer(&call.propagated, len(done))
        for position in done:
            write_bulk(&call.propagated, call.argv[position])
    return _finish(call, found, "hexpire", len(done))


cdef Outcome _finish(NativeCall call, found, str event, int changes) except FAILED:
    call.touch()
    call.changed(event, changes)
    skip_expiry_index(call, found)
    return DONE


cdef Outcome hexpire(NativeCall call) except FAILED:
    return _expire(call, 1000, call.now_ms)


cdef Outcome hpexpire(NativeCall call) except FAILED:
    return _expire(call, 1, call.now_ms)


cdef Outcome hexpireat(NativeCall call) except FAILED:
    return _expire(call, 1000, 0)


cdef Outcome hpexpireat(NativeCall call) except FAILED:
    return _expire(call, 1, 0)


cdef Outcome hpersist(NativeCall call) except FAILED:
    cdef int position
    cdef bint is_changed = False
    found = _find_hash_for_change(call)
    cdef TableData* fields = fields_in(call, found, &EMPTY)
    if fields is NULL or not _has_fields_at(call, 4, 1):
        return DECLINED
    write_array(&call.reply, call.argc - 4)
    for position in range(4, call.argc):
        if remove_expiry(found, call.argv[position]):
            write_integer(&call.reply, 1)
            is_changed = True
        else:
            write_integer(&call.reply, NO_EXPIRY if table.contains(fields, call.argv[position]) else NO_FIELD)
    return _finish(call, found, "hpersist", is_changed)


# --- reading expiries ------------------------------------------------------------------------------------


cdef Outcome _read_expiries(NativeCall call, int64_t unit_ms, int64_t since_ms) except FAILED:
    cdef int position
    found = call.find()
    cdef TableData* fields = fields_in(call, found, &EMPTY)
    if fields is NULL or call.ignores_expiry or not _has_fields_at(call, 4, 1):
        return DECLINED
    write_array(&call.reply, call.argc - 4)
    for position in range(4, call.argc):
        if (at_ms := expiry_of(found, call.argv[position])) is not None:
            write_integer(&call.reply, (<int64_t>at_ms - since_ms + unit_ms - 1) // unit_ms)
        else:
            write_integer(&call.reply, NO_EXPIRY if table.contains(fields, call.argv[position]) else NO_FIELD)
    return finish_read(call)


cdef Outcome httl(NativeCall call) except FAILED:
    return _read_expiries(call, 1000, call.now_ms)


cdef Outcome hpttl(NativeCall call) except FAILED:
    return _read_expiries(call, 1, call.now_ms)


cdef Outcome hexpiretime(NativeCall call) except FAILED:
    return _read_expiries(call, 1000, 0)


cdef Outcome hpexpiretime(NativeCall call) except FAILED:
    return _read_expiries(call, 1, 0)


# --- HGETEX, HGETDEL and HSETEX --------------------------------------------------------------------------


cdef Outcome hgetex(NativeCall call) except FAILED:
    """PERSIST is left to Python."""
    cdef int64_t at_ms = _parse_time_option(call, 2)
    cdef int position, changes = 0, first = 4 if at_ms == INVALID else 6
    found = _find_hash_for_change(call)
    cdef TableData* fields = fields_in(call, found, &EMPTY)
    if fields is NULL or not _has_fields_at(call, first, 1) or not write_values(call, fields, first):
        return DECLINED
    for position in range(first, call.argc):
        if at_ms != INVALID and table.contains(fields, call.argv[position]):
            _set_expiry(call, found, call.argv[position], at_ms)
            changes += 1
    if changes and call.is_propagating:
        _begin_command(call, b"HPEXPIREAT", 3 + call.argc - first)
        write_bulk_integer(&call.propagated, at_ms)
        _propagate_rest(call, first, 1)
    return _finish(call, found, "hexpire", changes)


cdef Outcome hgetdel(NativeCall call) except FAILED:
    """A repeated field is left to Python."""
    cdef int position, removed = 0
    found = _find_hash_for_change(call)
    cdef TableData* fields = fields_in(call, found, &EMPTY)
    if fields is NULL or not _has_fields_at(call, 4, 1):
        return DECLINED
    if len({to_bytes(call.argv[position]) for position in range(4, call.argc)}) < call.argc - 4:
        return DECLINED
    if not write_values(call, fields, 4):
        return DECLINED
    for position in range(4, call.argc):
        removed += table.discard(fields, call.argv[position])
        remove_expiry(found, call.argv[position])
    if removed and call.is_propagating:
        _begin_command(call, b"HDEL", call.argc - 4)
        _propagate_rest(call, 4, 0)
    skip_expiry_index(call, found)
    return finish_removal(call, "hdel", removed, table.size(fields))


cdef Outcome hsetex(NativeCall call) except FAILED:
    """FNX or FXX must come first."""
    cdef bint must_exist = is_keyword(call.argv[2], b"fxx")
    cdef int position, option_at = 2 + (must_exist or is_keyword(call.argv[2], b"fnx"))
    cdef int64_t at_ms = _parse_time_option(call, option_at)
    cdef bint keeps_ttl = is_keyword(call.argv[option_at], b"keepttl")
    cdef int first = option_at + 2 + (keeps_ttl if at_ms == INVALID else 2)
    found = _find_hash_for_change(call)
    cdef TableData* fields = fields_in(call, found, &EMPTY)
    if fields is NULL or not _has_fields_at(call, first, 2):
        return DECLINED
    for position in range(first, call.argc if option_at > 2 else first, 2):
        if table.contains(fields, call.argv[position]) != must_exist:
            write_integer(&call.reply, 0)
            return _finish(call, found, None, 0)

    cdef HashValue value = HashValue.__new__(HashValue) if found is None else <HashValue>found
    for position in range(first, call.argc, 2):
        table.put(&value.data, borrow(call.argv[position]), borrow(call.argv[position + 1]), 0)
        if at_ms != INVALID:
            _set_expiry(call, value, call.argv[position], at_ms)
        elif not keeps_ttl:
            remove_expiry(value, call.argv[position])
    write_integer(&call.reply, 1)
    finish_write(call, "hset", found, value, (call.argc - first) // 2)
    skip_expiry_index(call, value)
    if at_ms != INVALID:
        call.announce("hexpire")
    if call.is_propagating:
        _propagate_hsetex(call, value, at_ms, first)
    return DONE


cdef int _propagate_hsetex(NativeCall call, HashValue value, int64_t at_ms, int first) except -1:
    if at_ms != INVALID:
        _begin_command(call, b"HSETEX", 4 + call.argc - first)
        write_bulk(&call.propagated, literal(b"PXAT"))
        write_bulk_integer(&call.propagated, at_ms)
        _propagate_rest(call, first, 2)
    elif not has_expiries(value):
        _begin_command(call, b"HSET", call.argc - first)
        _propagate_rest(call, first, 0)


HANDLERS |= {
    "HEXPIRE": handler(hexpire),
    "HEXPIREAT": handler(hexpireat),
    "HEXPIRETIME": handler(hexpiretime),
    "HGETDEL": handler(hgetdel),
    "HGETEX": handler(hgetex),
    "HPERSIST": handler(hpersist),
    "HPEXPIRE": handler(hpexpire),
    "HPEXPIREAT": handler(hpexpireat),
    "HPEXPIRETIME": handler(hpexpiretime),
    "HPTTL": handler(hpttl),
    "HSETEX": handler(hsetex),
    "HTTL": handler(httl),
}

"""DEL, EXISTS, TYPE, RENAME, COPY, DUMP, MEMORY USAGE, OBJECT ENCODING, EXPIRE, TTL and their variants."""

from libc.stdint cimport INT64_MAX, uint64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_COPIED_BYTES, MAX_ELEMENTS, Outcome, handler
)
from shoal.node.dataset.native cimport table
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, counted_bytes, expiry_of, object_of, value_of
from shoal.node.dataset.native.key_table cimport write_expiry
from shoal.node.dataset.native.table_layout cimport TableData, Text
from shoal.node.dataset.native.table_values cimport HashValue
from shoal.node.resp.native.buffer cimport Slice, append, equals, is_keyword, literal, parse_integer, slice_of
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_bulk_integer, write_integer, write_ok
)

from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.lazy_freeing import counts_as_lazy
from shoal.node.dataset.types.module_values import ModuleValue
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.value_type import VALUE_TYPES
from shoal.node.persistence.native.rdb_batches import dump_small


cdef bint may_change_all(NativeCall call, int step) except -1:
    """Check the keys of a command with several, before it changes the first."""
    cdef int position = 1
    call.prefetch_keys(step)
    while position < call.argc and call.look_up_for_change(position):
        position += step
    return position >= call.argc


cdef int propagate_for_key(NativeCall call, const char* name) except -1:
    """Propagate a command whose only argument is the first key."""
    if call.is_propagating:
        write_array(&call.propagated, 2)
        write_bulk(&call.propagated, literal(name))
        write_bulk(&call.propagated, call.argv[1])


cdef Outcome delete(NativeCall call) except FAILED:
    return _delete_keys(call, is_lazy=False)


cdef Outcome unlink(NativeCall call) except FAILED:
    return _delete_keys(call, is_lazy=True)


cdef Outcome _delete_keys(NativeCall call, bint is_lazy) except FAILED:
    cdef int64_t before = call.changes
    cdef int position
    if not may_change_all(call, 1):
        return DECLINED
    for position in range(1, call.argc):
        call.look_up(position)
        if call.place.entry is NULL:
            continue
        if is_lazy and call.place.entry.has_object:
            if counts_as_lazy(value_of(call.place.entry), call.session.encoding_limits):
                call.keyspace.lazily_freed += 1
            call.look_up(position)  # a plug-in's code may have run
        call.remove()
        call.changed("del", 1)
    write_integer(&call.reply, call.changes - before)
    return DONE


cdef Outcome exists(NativeCall call) except FAILED:
    cdef int position, found = 0
    call.prefetch_keys(1)
    for position in range(1, call.argc):
        if not call.look_up(position):
            return DECLINED
        found += call.place.entry is not NULL
    call.hits += found
    call.misses += call.argc - 1 - found
    write_integer(&call.reply, found)
    return DONE


cdef Outcome touch(NativeCall call) except FAILED:
    cdef int position
    if exists(call) == DECLINED:
        return DECLINED
    for position in range(1, call.argc):
        call.look_up(position)
        call.touch()
    return DONE


cdef Outcome type_(NativeCall call) except FAILED:
    if not call.look_up(1):
        return DECLINED
    cdef bytes name = b"none" if call.place.entry is NULL else b"string"
    if call.place.entry is not NULL and call.place.entry.has_object:
        name = VALUE_TYPES[type(<object>object_of(call.place.entry))].name
    append(&call.reply, literal(b"+"))
    append(&call.reply, slice_of(name))
    append(&call.reply, literal(b"\r\n"))
    call.count_lookup()
    return DONE


cdef Outcome memory_usage(NativeCall call) except FAILED:
    cdef int64_t samples = 0
    cdef bint has_samples = call.argc == 5 and is_keyword(call.argv[3], b"samples")
    if call.argc > 3 and not (has_samples and parse_integer(call.argv[4], &samples) and samples >= 0):
        return DECLINED
    if not call.look_up(2) or call.place.entry is NULL:
        return DECLINED
    write_integer(&call.reply, counted_bytes(call.place.entry))
    return DONE


cdef Outcome object_encoding(NativeCall call) except FAILED:
    """Handles a small hash, for which Python makes an object of every field and value."""
    if type(found := call.find_at(2)) is not HashValue:
        return DECLINED
    cdef TableData* fields = &(<HashValue>found).data
    limits = call.session.encoding_limits
    if table.size(fields) > MAX_ELEMENTS or table.size(fields) > limits.hash_max_listpack_entries:
        return DECLINED
    cdef Py_ssize_t longest = 0
    cdef int64_t cursor = 0
    while cursor := table.scan(fields, cursor, table.BATCH_SIZE, _note_longest, &longest):
        pass
    cdef bytes name = b"listpack" if longest <= limits.hash_max_listpack_value else b"hashtable"
    write_bulk(&call.reply, slice_of(name))
    return DONE


cdef int _note_longest(Text key, Text value, void* longest) except -1:
    (<Py_ssize_t*>longest)[0] = max((<Py_ssize_t*>longest)[0], key.slice.size, value.slice.size)


cdef Outcome dump(NativeCall call) except FAILED:
    if not call.look_up(1) or not 0 < counted_bytes(call.place.entry) <= MAX_COPIED_BYTES:
        return DECLINED
    if (payload := dump_small(value_of(call.place.entry))) is None:
        return DECLINED
    write_bulk(&call.reply, slice_of(payload))
    call.count_read()
    return DONE


cdef object _find_source(NativeCall call):
    """The value of the first key, if `_replace_destination` can store it. For None, decline."""
    if not (call.look_up_for_change(2) and call.look_up(1)) or call.place.entry is NULL:
        return None
    value = value_of(call.place.entry)
    if equals(call.argv[1], call.argv[2]) or isinstance(value, (ModuleValue, ExpiringHash)):
        return None
    if type(value) is Stream and value.has_newer_state:
        return None
    if call.hides_expired and call.place.entry.has_expiry:  # a writable replica must remember the key
        return None
    return value


cdef int _replace_destination(NativeCall call, value) except -1:
    """Store a value at the second key, with the expiry of the key at `place`."""
    cdef int64_t expiry_ms = expiry_of(call.place.entry)
    call.look_up(2)
    if call.place.entry is not NULL:
        call.remove()
        call.look_up(2)
    call.store_value(value, expiry_ms)


cdef Outcome copy(NativeCall call) except FAILED:
    cdef bint replaces = call.argc == 4 and is_keyword(call.argv[3], b"replace")
    if not (replaces or (call.argc == 3 and call.look_up(2) and call.place.entry is NULL)):
        return DECLINED
    if (value := _find_source(call)) is None:
        return DECLINED
    if type(value) is not bytes:
        value = VALUE_TYPES[type(value)].copy(value)
        call.look_up(1)  # Python code may have run
    write_integer(&call.reply, 1)
    call.count_read()
    _replace_destination(call, value)
    call.changed("copy_to", 1)
    return DONE


cdef Outcome rename(NativeCall call) except FAILED:
    """Stores the new key before it removes the old one, so that a failed allocation keeps the value."""
    if not call.look_up_for_change(1) or (value := _find_source(call)) is None:
        return DECLINED
    write_ok(&call.reply)
    call.touch()
    _replace_destination(call, value)
    call.look_up(1)
    call.remove()
    call.changed("rename_from", 1)
    call.look_up(2)
    call.announce("rename_to")
    return DONE


# --- expiry ------------------------------------------------------------------------------------------


cdef int64_t parse_expiry(NativeCall call, Slice amount, int64_t scale, int64_t base_ms) noexcept:
    """Convert a positive amount to Unix milliseconds. If the result is NO_EXPIRY, decline."""
    cdef int64_t number
    if call.hides_expired:  # a writable replica must remember the key
        return NO_EXPIRY
    if base_ms < 0 or not parse_integer(amount, &number) or not 0 < number <= (INT64_MAX - base_ms) // scale:
        return NO_EXPIRY
    return base_ms + number * scale


cdef bint _evaluate_expiry(Slice condition, int64_t old_ms, int64_t at_ms, bint* is_allowed) noexcept:
    """Returns False for an unknown condition. A key without an expiry has an infinite TTL."""
    if is_keyword(condition, b"nx"):
        is_allowed[0] = old_ms == NO_EXPIRY
    elif is_keyword(condition, b"xx"):
        is_allowed[0] = old_ms != NO_EXPIRY
    elif is_keyword(condition, b"gt"):
        is_allowed[0] = old_ms != NO_EXPIRY and at_ms > old_ms
    elif is_keyword(condition, b"lt"):
        is_allowed[0] = old_ms == NO_EXPIRY or at_ms < old_ms
    else:
        return False
    return True


cdef Outcome _expire(NativeCall call, int64_t scale, int64_t base_ms) except FAILED:
    cdef int64_t at_ms = parse_expiry(call, call.argv[2], scale, base_ms)
    if call.argc > 4 or at_ms == NO_EXPIRY or (at_ms <= call.now_ms and not call.ignores_expiry):
        return DECLINED
    if not call.look_up_for_change(1):
        return DECLINED
    cdef int64_t old_ms = NO_EXPIRY if call.place.entry is NULL else expiry_of(call.place.entry)
    cdef bint is_allowed = True
    if call.argc == 4 and not _evaluate_expiry(call.argv[3], old_ms, at_ms, &is_allowed):
        return DECLINED
    if call.place.entry is NULL or not is_allowed:
        write_integer(&call.reply, 0)
        call.touch()
        return DONE
    write_integer(&call.reply, 1)
    call.touch()
    set_expiry(call, at_ms)
    return DONE


cdef int set_expiry(NativeCall call, int64_t at_ms) except -1:
    """Set or remove the expiry of the first key, which exists. A new one is propagated as PEXPIREAT."""
    if call.is_propagating and at_ms != NO_EXPIRY:
        write_array(&call.propagated, 3)
        write_bulk(&call.propagated, literal(b"PEXPIREAT"))
        write_bulk(&call.propagated, call.argv[1])
        write_bulk_integer(&call.propagated, at_ms)
    cdef bint moves = call.place.entry.has_expiry != (at_ms != NO_EXPIRY)
    write_expiry(&call.store.table, &call.place, at_ms)
    if moves:
        call.look_up(1)
    call.changed("persist" if at_ms == NO_EXPIRY else "expire", 1)


cdef Outcome persist(NativeCall call) except FAILED:
    if not call.look_up_for_change(1):
        return DECLINED
    cdef bint has_expiry = call.place.entry is not NULL and call.place.entry.has_expiry
    write_integer(&call.reply, has_expiry)
    call.touch()
    if has_expiry:
        set_expiry(call, NO_EXPIRY)
    return DONE


cdef Outcome expire(NativeCall call) except FAILED:
    return _expire(call, 1000, call.now_ms)


cdef Outcome pexpire(NativeCall call) except FAILED:
    return _expire(call, 1, call.now_ms)


cdef Outcome expireat(NativeCall call) except FAILED:
    return _expire(call, 1000, 0)


cdef Outcome pexpireat(NativeCall call) except FAILED:
    return _expire(call, 1, 0)


cdef Outcome _time_left(NativeCall call, int scale, int64_t since_ms) except FAILED:
    cdef uint64_t left_ms
    if call.ignores_expiry or not call.look_up(1):
        return DECLINED
    call.count_lookup()
    if call.place.entry is NULL:
        write_integer(&call.reply, -2)
    elif not call.place.entry.has_expiry:
        write_integer(&call.reply, -1)
    else:
        left_ms = expiry_of(call.place.entry) - since_ms
        write_integer(&call.reply, (left_ms + scale // 2) // scale)
    return DONE


cdef Outcome ttl(NativeCall call) except FAILED:
    return _time_left(call, 1000, call.now_ms)


cdef Outcome pttl(NativeCall call) except FAILED:
    return _time_left(call, 1, call.now_ms)


cdef Outcome expiretime(NativeCall call) except FAILED:
    return _time_left(call, 1000, 0)


cdef Outcome pexpiretime(NativeCall call) except FAILED:
    return _time_left(call, 1, 0)


HANDLERS |= {
    "DEL": handler(delete),
    "UNLINK": handler(unlink),
    "EXISTS": handler(exists),
    "TOUCH": handler(touch),
    "TYPE": handler(type_),
    "MEMORY|USAGE": handler(memory_usage),
    "OBJECT|ENCODING": handler(object_encoding),
    "DUMP": handler(dump),
    "COPY": handler(copy),
    "RENAME": handler(rename),
    "PERSIST": handler(persist),
    "EXPIRE": handler(expire),
    "PEXPIRE": handler(pexpire),
    "EXPIREAT": handler(expireat),
    "PEXPIREAT": handler(pexpireat),
    "TTL": handler(ttl),
    "PTTL": handler(pttl),
    "EXPIRETIME": handler(expiretime),
    "PEXPIRETIME": handler(pexpiretime),
}

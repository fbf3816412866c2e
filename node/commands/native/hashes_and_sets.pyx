"""The common commands on hashes and sets. A hash with an expired field is left to Python."""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.float_sums cimport MAX_SUM_BYTES, add_floats
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.dataset.native cimport table
from shoal.node.dataset.native.table_layout cimport Digits, PairVisitor, TableData, Text, borrow, no_text
from shoal.node.dataset.native.table_mapping cimport TableMapping
from shoal.node.dataset.native.table_values cimport ExpiringHash, HashValue, SetValue
from shoal.node.resp.native.buffer cimport Buffer, Slice, format_integer, literal, parse_integer, to_bytes
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_integer, write_map, write_null, write_ok, write_set
)

cdef TableData EMPTY  # stands in for a missing key


cdef struct Listing:
    # A reply of many strings. Once `room` is negative, it is incomplete and the handler declines.
    Buffer* out
    Py_ssize_t room


# --- hashes ------------------------------------------------------------------------------------------


cdef Outcome hset(NativeCall call) except FAILED:
    cdef Py_ssize_t added = 0
    if _set_fields(call, &added) == DECLINED:
        return DECLINED
    write_integer(&call.reply, added)
    return DONE


cdef Outcome hmset(NativeCall call) except FAILED:
    cdef Py_ssize_t added = 0
    if _set_fields(call, &added) == DECLINED:
        return DECLINED
    write_ok(&call.reply)
    return DONE


cdef Outcome _set_fields(NativeCall call, Py_ssize_t* added) except FAILED:
    cdef int index
    found = call.find_for_change()
    if _table_in(call, found, HashValue) is NULL or call.argc % 2 or call.argc > MAX_ELEMENTS:
        return DECLINED
    cdef HashValue value = HashValue.__new__(HashValue) if found is None else <HashValue>found
    for index in range(2, call.argc, 2):
        added[0] += table.put(&value.data, borrow(call.argv[index]), borrow(call.argv[index + 1]), 0)
        _remove_expiry(found, call.argv[index])
    return _finish_write(call, found, value, call.argc // 2 - 1)


cdef Outcome hincrby(NativeCall call) except FAILED:
    cdef int64_t increment = 0, number = 0
    cdef Text old
    cdef Digits digits
    found = call.find_for_change()
    cdef TableData* fields = _table_in(call, found, HashValue)
    if fields is NULL or not parse_integer(call.argv[3], &increment):
        return DECLINED
    if table.find(fields, call.argv[2], &old, &digits) and not parse_integer(old.slice, &number):
        return DECLINED
    if (number > INT64_MAX - increment) if increment > 0 else (number < INT64_MIN - increment):
        return DECLINED
    number += increment
    write_integer(&call.reply, number)
    cdef HashValue value = HashValue.__new__(HashValue) if found is None else <HashValue>found
    table.put(&value.data, borrow(call.argv[2]), borrow(format_integer(digits.space, number)), 0)
    return _finish_write(call, found, value, 1)


cdef Outcome hincrbyfloat(NativeCall call) except FAILED:
    cdef char[MAX_SUM_BYTES] space
    cdef Slice total
    cdef Text old
    cdef Digits digits
    found = call.find_for_change()
    cdef TableData* fields = _table_in(call, found, HashValue)
    if fields is NULL or type(found) is ExpiringHash:
        return DECLINED
    cdef bint exists = table.find(fields, call.argv[2], &old, &digits)
    if not add_floats(old.slice if exists else literal(b"0"), call.argv[3], space, &total):
        return DECLINED
    write_bulk(&call.reply, total)
    if call.is_propagating:
        write_array(&call.propagated, 4)
        write_bulk(&call.propagated, literal(b"HSET"))
        write_bulk(&call.propagated, call.argv[1])
        write_bulk(&call.propagated, call.argv[2])
        write_bulk(&call.propagated, total)
    cdef HashValue value = HashValue.__new__(HashValue) if found is None else <HashValue>found
    table.put(&value.data, borrow(call.argv[2]), borrow(total), 0)
    return _finish_write(call, found, value, 1)


cdef Outcome hget(NativeCall call) except FAILED:
    """Also writes the elements of the reply to HMGET."""
    cdef Listing listing = Listing(&call.reply, MAX_REPLY_BYTES)
    cdef Text content
    cdef Digits digits
    cdef int index
    cdef TableData* fields = _table_in(call, call.find(), HashValue)
    if fields is NULL or call.argc > MAX_ELEMENTS:
        return DECLINED
    for index in range(2, call.argc):
        if table.find(fields, call.argv[index], &content, &digits):
            _list_string(&listing, content.slice)
        else:
            write_null(&call.reply, call.resp)
    return DECLINED if listing.room < 0 else _finish_read(call)


cdef Outcome hmget(NativeCall call) except FAILED:
    write_array(&call.reply, call.argc - 2)
    return hget(call)


cdef Outcome hgetall(NativeCall call) except FAILED:
    cdef TableData* fields = _table_in(call, call.find(), HashValue)
    if fields is NULL:
        return DECLINED
    write_map(&call.reply, table.size(fields), call.resp)
    return _list_all(call, fields, _list_pair)


cdef Outcome hdel(NativeCall call) except FAILED:
    return _remove_keys(call, HashValue)


cdef Outcome hexists(NativeCall call) except FAILED:
    return _has_key(call, HashValue)


cdef Outcome hlen(NativeCall call) except FAILED:
    return _count_keys(call, HashValue)


# --- sets --------------------------------------------------------------------------------------------


cdef Outcome sadd(NativeCall call) except FAILED:
    cdef int index, added = 0
    found = call.find_for_change()
    if _table_in(call, found, SetValue) is NULL or call.argc > MAX_ELEMENTS:
        return DECLINED
    cdef SetValue value = SetValue.__new__(SetValue) if found is None else <SetValue>found
    for index in range(2, call.argc):
        added += table.put(&value.data, borrow(call.argv[index]), no_text(), 0)
    write_integer(&call.reply, added)
    return _finish_write(call, found, value, added)


cdef Outcome spop(NativeCall call) except FAILED:
    """Even a very long member is sent from here. Declining after the draw would make it less likely."""
    cdef Digits digits
    cdef TableData* members = _table_in(call, call.find_for_change(), SetValue)
    if members is NULL or call.argc > 2:
        return DECLINED
    if not table.size(members):
        write_null(&call.reply, call.resp)
        return DONE
    cdef Slice member = table.random_key(members, call.session.rng.random(), &digits).slice
    write_bulk(&call.reply, member)
    if call.is_propagating:
        write_array(&call.propagated, 3)
        write_bulk(&call.propagated, literal(b"SREM"))
        write_bulk(&call.propagated, call.argv[1])
        write_bulk(&call.propagated, member)
    cdef int removed = table.discard(members, member)
    return finish_removal(call, removed, table.size(members))


cdef Outcome smembers(NativeCall call) except FAILED:
    cdef TableData* members = _table_in(call, call.find(), SetValue)
    if members is NULL:
        return DECLINED
    write_set(&call.reply, table.size(members), call.resp)
    return _list_all(call, members, _list_key)


cdef Outcome srem(NativeCall call) except FAILED:
    return _remove_keys(call, SetValue)


cdef Outcome sismember(NativeCall call) except FAILED:
    return _has_key(call, SetValue)


cdef Outcome scard(NativeCall call) except FAILED:
    return _count_keys(call, SetValue)


# --- both types --------------------------------------------------------------------------------------


cdef inline TableData* _table_in(NativeCall call, found, type kind) except? NULL:
    """Return the table in a result of `find`, or NULL to decline. The keyspace keeps it alive."""
    if found is None:
        return &EMPTY
    if type(found) is ExpiringHash and kind is HashValue:
        next_ms = (<HashValue>found).expiries.next_ms()
        if next_ms is not None and next_ms <= call.now_ms:
            return NULL
    elif type(found) is not kind:
        return NULL
    return &(<TableMapping>found).data


cdef inline int _remove_expiry(found, Slice field) except -1:
    if type(found) is ExpiringHash:
        (<HashValue>found).expiries.discard(to_bytes(field))
    return 0


cdef Outcome _remove_keys(NativeCall call, type kind) except FAILED:
    cdef int index, removed = 0
    found = call.find_for_change()
    cdef TableData* data = _table_in(call, found, kind)
    if data is NULL or call.argc > MAX_ELEMENTS:
        return DECLINED
    for index in range(2, call.argc):
        removed += table.discard(data, call.argv[index])
        _remove_expiry(found, call.argv[index])
    write_integer(&call.reply, removed)
    return finish_removal(call, removed, table.size(data))


cdef Outcome _has_key(NativeCall call, type kind) except FAILED:
    cdef TableData* data = _table_in(call, call.find(), kind)
    if data is NULL:
        return DECLINED
    write_integer(&call.reply, table.contains(data, call.argv[2]))
    return _finish_read(call)


cdef Outcome _count_keys(NativeCall call, type kind) except FAILED:
    cdef TableData* data = _table_in(call, call.find(), kind)
    if data is NULL:
        return DECLINED
    write_integer(&call.reply, table.size(data))
    return _finish_read(call)


cdef Outcome _list_all(NativeCall call, TableData* data, PairVisitor list_one) except FAILED:
    cdef Listing listing = Listing(&call.reply, MAX_REPLY_BYTES)
    if table.size(data) > MAX_ELEMENTS:
        return DECLINED
    cdef int64_t cursor = table.scan(data, 0, table.BATCH_SIZE, list_one, &listing)
    while cursor and listing.room >= 0:
        cursor = table.scan(data, cursor, table.BATCH_SIZE, list_one, &listing)
    return DECLINED if listing.room < 0 else _finish_read(call)


cdef int _list_key(Text key, Text value, void* listing) except -1:
    return _list_string(<Listing*>listing, key.slice)


cdef int _list_pair(Text key, Text value, void* listing) except -1:
    _list_string(<Listing*>listing, key.slice)
    return _list_string(<Listing*>listing, value.slice)


cdef inline int _list_string(Listing* listing, Slice text) except -1:
    listing.room -= text.size
    return 0 if listing.room < 0 else write_bulk(listing.out, text)


cdef inline Outcome _finish_read(NativeCall call) except FAILED:
    call.count_read()
    return DONE


cdef inline Outcome _finish_write(NativeCall call, found, value, int changes) except FAILED:
    """A new key is added last, so that a failed allocation leaves no empty value behind."""
    if found is None:
        call.add(value)
    else:
        call.touch()
    call.changes += changes
    return DONE


HANDLERS = {
    "HDEL": handler(hdel),
    "HEXISTS": handler(hexists),
    "HGET": handler(hget),
    "HGETALL": handler(hgetall),
    "HINCRBY": handler(hincrby),
    "HINCRBYFLOAT": handler(hincrbyfloat),
    "HLEN": handler(hlen),
    "HMGET": handler(hmget),
    "HMSET": handler(hmset),
    "HSET": handler(hset),
    "SADD": handler(sadd),
    "SCARD": handler(scard),
    "SISMEMBER": handler(sismember),
    "SMEMBERS": handler(smembers),
    "SPOP": handler(spop),
    "SREM": handler(srem),
}

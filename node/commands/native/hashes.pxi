"""The common commands on hashes."""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.float_sums cimport MAX_SUM_BYTES, add_floats
from shoal.node.commands.native.hash_fields cimport (
    expiry_of, fields_in, remove_expiry, skip_expiry_index, write_values
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.tables cimport (
    count_keys, finish_read, finish_write, has_key, list_all, list_key, list_pair
)
from shoal.node.dataset.native cimport table
from shoal.node.dataset.native.table_layout cimport Digits, PairVisitor, TableData, Text, borrow
from shoal.node.dataset.native.table_values cimport HashValue
from shoal.node.resp.native.buffer cimport Slice, format_integer, literal, parse_integer
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_integer, write_map, write_null, write_ok
)

from shoal.node.dataset.observers import Change

cdef int FIELDS_WRITTEN = Change.FIELDS_WRITTEN


cdef inline object _find_hash_for_change(NativeCall call):
    """Only the handlers in Python report which fields they change."""
    if call.observed and call.keyspace.observers.of[FIELDS_WRITTEN]:
        return NotImplemented
    return call.find_for_change()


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
    found = _find_hash_for_change(call)
    if _fields_in(call, found) is NULL or call.argc % 2 or call.argc > MAX_ELEMENTS:
        return DECLINED
    cdef HashValue value = HashValue.__new__(HashValue) if found is None else <HashValue>found
    for index in range(2, call.argc, 2):
        added[0] += table.put(&value.data, borrow(call.argv[index]), borrow(call.argv[index + 1]), 0)
        remove_expiry(found, call.argv[index])
    return _finish_write(call, "hset", found, value, call.argc // 2 - 1)


cdef Outcome hsetnx(NativeCall call) except FAILED:
    found = _find_hash_for_change(call)
    cdef TableData* fields = _fields_in(call, found)
    if fields is NULL:
        return DECLINED
    if not table.contains(fields, call.argv[2]):
        return hset(call)
    write_integer(&call.reply, 0)
    return _finish_write(call, None, found, found, 0)


cdef Outcome hincrby(NativeCall call) except FAILED:
    cdef int64_t increment = 0, number = 0
    cdef Text old
    cdef Digits digits
    found = _find_hash_for_change(call)
    cdef TableData* fields = _fields_in(call, found)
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
    return _finish_write(call, "hincrby", found, value, 1)


cdef Outcome hincrbyfloat(NativeCall call) except FAILED:
    cdef char[MAX_SUM_BYTES] space
    cdef Slice total
    cdef Text old
    cdef Digits digits
    found = _find_hash_for_change(call)
    cdef TableData* fields = _fields_in(call, found)
    if fields is NULL or expiry_of(found, call.argv[2]) is not None:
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
    return _finish_write(call, "hincrbyfloat", found, value, 1)


cdef Outcome hget(NativeCall call) except FAILED:
    cdef Text content
    cdef Digits digits
    cdef TableData* fields = _fields_in(call, call.find())
    if fields is NULL:
        return DECLINED
    if not table.find(fields, call.argv[2], &content, &digits):
        write_null(&call.reply, call.resp)
    elif content.slice.size <= MAX_REPLY_BYTES:
        write_bulk(&call.reply, content.slice)
    else:
        return DECLINED
    return finish_read(call)


cdef Outcome hmget(NativeCall call) except FAILED:
    cdef TableData* fields = _fields_in(call, call.find())
    if fields is NULL or call.argc > MAX_ELEMENTS or not write_values(call, fields, 2):
        return DECLINED
    return finish_read(call)


cdef Outcome hkeys(NativeCall call) except FAILED:
    return _list(call, list_key)


cdef Outcome hvals(NativeCall call) except FAILED:
    return _list(call, _list_value)


cdef Outcome _list(NativeCall call, PairVisitor list_one) except FAILED:
    cdef TableData* fields = _fields_in(call, call.find())
    if fields is NULL:
        return DECLINED
    write_array(&call.reply, table.size(fields))
    return list_all(call, fields, list_one)


cdef int _list_value(Text field, Text value, void* listing) except -1:
    return list_key(value, value, listing)


cdef Outcome hgetall(NativeCall call) except FAILED:
    cdef TableData* fields = _fields_in(call, call.find())
    if fields is NULL:
        return DECLINED
    write_map(&call.reply, table.size(fields), call.resp)
    return list_all(call, fields, list_pair)


cdef Outcome hdel(NativeCall call) except FAILED:
    cdef int index, removed = 0
    found = _find_hash_for_change(call)
    cdef TableData* fields = _fields_in(call, found)
    if fields is NULL or call.argc > MAX_ELEMENTS:
        return DECLINED
    for index in range(2, call.argc):
        removed += table.discard(fields, call.argv[index])
        remove_expiry(found, call.argv[index])
    write_integer(&call.reply, removed)
    skip_expiry_index(call, found)
    return finish_removal(call, "hdel", removed, table.size(fields))


cdef Outcome hexists(NativeCall call) except FAILED:
    return has_key(call, _fields_in(call, call.find()))


cdef Outcome hlen(NativeCall call) except FAILED:
    return count_keys(call, _fields_in(call, call.find()))


cdef inline TableData* _fields_in(NativeCall call, found) except? NULL:
    return fields_in(call, found, &EMPTY)


cdef inline Outcome _finish_write(NativeCall call, str event, found, value, int changes) except FAILED:
    skip_expiry_index(call, found)
    return finish_write(call, event, found, value, changes)


HANDLERS |= {
    "HDEL": handler(hdel),
    "HEXISTS": handler(hexists),
    "HGET": handler(hget),
    "HGETALL": handler(hgetall),
    "HINCRBY": handler(hincrby),
    "HINCRBYFLOAT": handler(hincrbyfloat),
    "HKEYS": handler(hkeys),
    "HLEN": handler(hlen),
    "HMGET": handler(hmget),
    "HMSET": handler(hmset),
    "HSET": handler(hset),
    "HSETNX": handler(hsetnx),
    "HVALS": handler(hvals),
}

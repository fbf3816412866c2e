"""Pushes, pops, LREM, LTRIM, LLEN, LINDEX and LRANGE."""

from libc.stdint cimport INT64_MIN, int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.tree_replies cimport TEXTS, write_items, write_range
from shoal.node.dataset.native.btree cimport Ranks, between, find, outermost
from shoal.node.dataset.native.lists cimport ListValue
from shoal.node.resp.native.buffer cimport parse_integer
from shoal.node.resp.native.writer cimport write_array, write_integer, write_null, write_ok

cdef ListValue MISSING = ListValue()  # stands in for a missing key, and stays empty


cdef inline ListValue _as_list(found):
    """Return None if the handler must decline."""
    if found is None:
        return MISSING
    return <ListValue>found if type(found) is ListValue else None


cdef bint _parse_range(NativeCall call, ListValue value, Ranks* ranks) noexcept:
    cdef int64_t first, last
    if not (parse_integer(call.argv[2], &first) and parse_integer(call.argv[3], &last)):
        return False
    ranks[0] = between(&value.elements, first, last)
    return True


# --- changing ----------------------------------------------------------------------------------------


cdef Outcome lpush(NativeCall call) except FAILED:
    return _push(call, left=True)


cdef Outcome rpush(NativeCall call) except FAILED:
    return _push(call, left=False)


cdef Outcome _push(NativeCall call, bint left) except FAILED:
    cdef ListValue found = _as_list(call.find_for_change())
    cdef int count = call.argc - 2
    if found is None or count > MAX_ELEMENTS:
        return DECLINED
    cdef ListValue value = ListValue.__new__(ListValue) if found is MISSING else found
    write_integer(&call.reply, value.elements.size + count)
    call.touch()
    value.push(call.argv + 2, count, left)
    if found is MISSING:
        call.add(value)
    call.changes += count
    return DONE


cdef Outcome lpop(NativeCall call) except FAILED:
    return _pop(call, left=True)


cdef Outcome rpop(NativeCall call) except FAILED:
    return _pop(call, left=False)


cdef Outcome _pop(NativeCall call, bint left) except FAILED:
    cdef ListValue value = _as_list(call.find_for_change())
    cdef bint has_count = call.argc == 3
    cdef int64_t count = 1
    if value is None or call.argc > 3:
        return DECLINED
    if has_count and (value is MISSING or not parse_integer(call.argv[2], &count) or count < 0):
        return DECLINED
    cdef Ranks ranks = outermost(&value.elements, count, not left)
    if has_count:
        write_array(&call.reply, ranks.count)
    elif value is MISSING:
        write_null(&call.reply, call.resp)
    if not write_items(call, &value.elements, ranks, TEXTS):
        return DECLINED
    value.drop(ranks)
    return finish_removal(call, ranks.count, value.elements.size)


cdef Outcome lrem(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find_for_change())
    cdef int64_t count = 0
    cdef Py_ssize_t place, removed = 0
    if value is None or not parse_integer(call.argv[2], &count) or count == INT64_MIN:
        return DECLINED
    if value.elements.size > MAX_ELEMENTS:
        return DECLINED
    cdef int64_t most = max(count, -count) or value.elements.size
    cdef Ranks rest = outermost(&value.elements, value.elements.size, count < 0)
    while removed < most and (place := find(&value.elements, call.argv[3], rest)) >= 0:
        value.drop(Ranks(place, 1, 1))
        rest = Ranks(place - 1, place, -1) if count < 0 else Ranks(place, value.elements.size - place, 1)
        removed += 1
    write_integer(&call.reply, removed)
    return finish_removal(call, removed, value.elements.size)


cdef Outcome ltrim(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find_for_change())
    cdef Ranks kept
    if value is None or not _parse_range(call, value, &kept):
        return DECLINED
    cdef Py_ssize_t count = value.elements.size - kept.count
    if count > MAX_ELEMENTS:
        return DECLINED
    write_ok(&call.reply)
    value.keep(kept.first, kept.first + kept.count)
    return finish_removal(call, count, value.elements.size)


# --- reading -----------------------------------------------------------------------------------------


cdef Outcome llen(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find())
    if value is None:
        return DECLINED
    write_integer(&call.reply, value.elements.size)
    call.count_read()
    return DONE


cdef Outcome lindex(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find())
    cdef int64_t index = 0
    if value is None or not parse_integer(call.argv[2], &index):
        return DECLINED
    cdef Ranks ranks = between(&value.elements, index, index)
    if not ranks.count:
        write_null(&call.reply, call.resp)
    elif not write_items(call, &value.elements, ranks, TEXTS):
        return DECLINED
    call.count_read()
    return DONE


cdef Outcome lrange(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find())
    cdef Ranks ranks
    if value is None or not _parse_range(call, value, &ranks):
        return DECLINED
    if not write_range(call, &value.elements, ranks, TEXTS):
        return DECLINED
    call.count_read()
    return DONE


HANDLERS = {
    "LPUSH": handler(lpush),
    "RPUSH": handler(rpush),
    "LPOP": handler(lpop),
    "RPOP": handler(rpop),
    "LREM": handler(lrem),
    "LTRIM": handler(ltrim),
    "LLEN": handler(llen),
    "LINDEX": handler(lindex),
    "LRANGE": handler(lrange),
}

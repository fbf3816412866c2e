"""Pushes, pops, moves, LREM, LTRIM, LLEN, LINDEX and LRANGE. A command that has to block is declined."""

from libc.stdint cimport INT64_MIN, int64_t

from shoal.node.commands.native.blocking cimport begin_pop, first_container, has_valid_timeout
from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.tree_replies cimport TEXTS, write_items, write_range
from shoal.node.dataset.native.btree cimport Ranks, between, find, outermost, read_at
from shoal.node.dataset.native.btree_items cimport Item, text_of
from shoal.node.dataset.native.key_entry cimport object_of
from shoal.node.dataset.native.lists cimport ListValue
from shoal.node.resp.native.buffer cimport Slice, is_keyword, literal, parse_integer, slice_of
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer, write_null, write_ok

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


cdef Outcome blpop(NativeCall call) except FAILED:
    return _pop_first(call, left=True)


cdef Outcome brpop(NativeCall call) except FAILED:
    return _pop_first(call, left=False)


cdef Outcome _pop_first(NativeCall call, bint left) except FAILED:
    cdef ListValue value = first_container(call, ListValue)
    if value is None:
        return DECLINED
    cdef Ranks ranks = outermost(&value.elements, 1, not left)
    begin_pop(call, b"LPOP" if left else b"RPOP", 1)
    if not write_items(call, &value.elements, ranks, TEXTS):
        return DECLINED
    value.drop(ranks)
    return finish_removal(call, 1, value.elements.size)


cdef Outcome lmove(NativeCall call) except FAILED:
    """Also runs BLMOVE, which has one more argument."""
    cdef bint from_left = is_keyword(call.argv[3], b"left"), to_left = is_keyword(call.argv[4], b"left")
    if from_left == is_keyword(call.argv[3], b"right") or to_left == is_keyword(call.argv[4], b"right"):
        return DECLINED
    return _move(call, from_left, to_left, call.argc == 6, b"LMOVE")


cdef Outcome rpoplpush(NativeCall call) except FAILED:
    """Also runs BRPOPLPUSH."""
    return _move(call, False, True, call.argc == 4, b"RPOPLPUSH")


cdef Outcome _move(
    NativeCall call, bint from_left, bint to_left, bint blocks, const char* name
) except FAILED:
    """Pushes before it pops, so that a failed allocation loses nothing.

    A blocking command is propagated under `name`.
    """
    cdef ListValue found = _find_destination(call), source = _as_list(call.find_for_change())
    cdef Item item
    if found is None or source is None:
        return DECLINED
    if blocks and (source is MISSING or not has_valid_timeout(call)):
        return DECLINED
    if source is MISSING:
        write_null(&call.reply, call.resp)
        return DONE
    cdef Ranks ranks = outermost(&source.elements, 1, not from_left)
    if not write_items(call, &source.elements, ranks, TEXTS):
        return DECLINED
    read_at(&source.elements, ranks.first, &item)
    cdef bytes element = text_of(&item)  # the push may move it
    cdef Slice text = slice_of(element)
    cdef ListValue destination = ListValue.__new__(ListValue) if found is MISSING else found
    call.touch()
    if blocks:
        call.touch()
        _propagate_without_timeout(call, name)
    destination.push(&text, 1, to_left)
    call.look_up(2)
    if found is MISSING:
        call.add(destination)
    else:
        call.touch()
        call.recount()
    call.look_up(1)
    source.drop(outermost(&source.elements, 1, not from_left))
    call.changes += 1
    if not source.elements.size:
        call.remove()
    return DONE


cdef int _propagate_without_timeout(NativeCall call, const char* name) except -1:
    cdef int position
    write_array(&call.propagated, call.argc - 1)
    write_bulk(&call.propagated, literal(name))
    for position in range(1, call.argc - 1):
        write_bulk(&call.propagated, call.argv[position])


cdef ListValue _find_destination(NativeCall call):
    """Like `find_for_change` and `_as_list`, for the second key."""
    if not call._may_change(2, ListValue):
        return None
    if call.place.entry is NULL:
        return MISSING
    if not call.place.entry.has_object:
        return None
    found = <object>object_of(call.place.entry)
    return None if call.held_values and id(found) in call.held_values else _as_list(found)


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
    if count > MAX_ELEMENTS or (not count and call.key_watchers is not None):  # WATCH notices even that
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
    "LMOVE": handler(lmove),
    "RPOPLPUSH": handler(rpoplpush),
    "BLPOP": handler(blpop),
    "BRPOP": handler(brpop),
    "BLMOVE": handler(lmove),
    "BRPOPLPUSH": handler(rpoplpush),
    "LREM": handler(lrem),
    "LTRIM": handler(ltrim),
    "LLEN": handler(llen),
    "LINDEX": handler(lindex),
    "LRANGE": handler(lrange),
}

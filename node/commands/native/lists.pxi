"""Pushes, pops, moves, and the commands for single elements and ranges."""

from libc.stdint cimport INT64_MIN, int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.timeouts cimport parse_timeout
from shoal.node.commands.native.tree_replies cimport TEXTS, write_items, write_range
from shoal.node.dataset.native cimport lists
from shoal.node.dataset.native.btree cimport Ranks, between, find, outermost, read_at
from shoal.node.dataset.native.btree_items cimport Item, text_of
from shoal.node.dataset.native.lists cimport ListValue
from shoal.node.resp.native.buffer cimport Slice, is_keyword, literal, parse_integer, slice_of, to_bytes
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_integer, write_null, write_null_array, write_ok
)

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
    return _push(call, left=True, creates=True)


cdef Outcome rpush(NativeCall call) except FAILED:
    return _push(call, left=False, creates=True)


cdef Outcome lpushx(NativeCall call) except FAILED:
    return _push(call, left=True, creates=False)


cdef Outcome rpushx(NativeCall call) except FAILED:
    return _push(call, left=False, creates=False)


cdef Outcome _push(NativeCall call, bint left, bint creates) except FAILED:
    cdef ListValue found = _as_list(call.find_for_change())
    cdef int count = call.argc - 2
    if found is None or count > MAX_ELEMENTS:
        return DECLINED
    if found is MISSING and not creates:
        write_integer(&call.reply, 0)
        return DONE
    cdef ListValue value = ListValue.__new__(ListValue) if found is MISSING else found
    write_integer(&call.reply, value.elements.size + count)
    call.touch()
    lists.push(value, call.argv + 2, count, left)
    if found is MISSING:
        call.add(value)
    call.changed("lpush" if left else "rpush", count)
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
    if has_count and (not parse_integer(call.argv[2], &count) or count < 0):
        return DECLINED
    cdef Ranks ranks = outermost(&value.elements, count, not left)
    if has_count and value is MISSING:
        write_null_array(&call.reply, call.resp)
    elif has_count:
        write_array(&call.reply, ranks.count)
    elif value is MISSING:
        write_null(&call.reply, call.resp)
    if not write_items(call, &value.elements, ranks, TEXTS):
        return DECLINED
    lists.drop(value, ranks)
    return finish_removal(call, "lpop" if left else "rpop", ranks.count, value.elements.size)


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
    cdef ListValue found = _as_list(call.find_for_change_at(2)), source = _as_list(call.find_for_change())
    cdef Item item
    cdef int64_t timeout_ms = 0
    if found is None or source is None:
        return DECLINED
    if blocks and not parse_timeout(call.argv[call.argc - 1], &timeout_ms):
        return DECLINED
    if blocks and source is MISSING:
        return _wait_for_source(call, timeout_ms)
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
    lists.push(destination, &text, 1, to_left)
    call.look_up(2)
    if found is MISSING:
        call.add(destination)
    else:
        call.touch()
        call.recount()
    call.changed("lpush" if to_left else "rpush", 1)
    call.look_up(1)
    lists.drop(source, outermost(&source.elements, 1, not from_left))
    call.announce("lpop" if from_left else "rpop")
    if not source.elements.size:
        call.remove()
        call.announce("del")
    return DONE


cdef Outcome _wait_for_source(NativeCall call, int64_t timeout_ms) except FAILED:
    if call.wait_for_keys(1, 1, ListValue, timeout_ms) == DECLINED:
        return DECLINED
    call.wait.destination = to_bytes(call.argv[2])
    return DONE


cdef int _propagate_without_timeout(NativeCall call, const char* name) except -1:
    cdef int position
    write_array(&call.propagated, call.argc - 1)
    write_bulk(&call.propagated, literal(name))
    for position in range(1, call.argc - 1):
        write_bulk(&call.propagated, call.argv[position])


cdef Outcome lset(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find_for_change())
    cdef int64_t index = 0
    if value is None or not parse_integer(call.argv[2], &index):
        return DECLINED
    if not -value.elements.size <= index < value.elements.size:
        return DECLINED
    write_ok(&call.reply)
    call.touch()
    value[index + value.elements.size if index < 0 else index] = to_bytes(call.argv[3])
    call.changed("lset", 1)
    return DONE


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
        lists.drop(value, Ranks(place, 1, 1))
        rest = Ranks(place - 1, place, -1) if count < 0 else Ranks(place, value.elements.size - place, 1)
        removed += 1
    write_integer(&call.reply, removed)
    return finish_removal(call, "lrem", removed, value.elements.size)


cdef Outcome ltrim(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find_for_change())
    cdef Ranks kept
    if value is None or not _parse_range(call, value, &kept):
        return DECLINED
    cdef Py_ssize_t count = value.elements.size - kept.count
    if count > MAX_ELEMENTS:
        return DECLINED
    write_ok(&call.reply)
    lists.keep(value, kept.first, kept.first + kept.count)
    if not count and value is not MISSING:
        call.announce("ltrim")
    return finish_removal(call, "ltrim", count, value.elements.size)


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


cdef struct PositionQuery:
    # The options of LPOS
    int64_t rank, count, max_length
    bint has_count


cdef bint _parse_position_query(NativeCall call, PositionQuery* search) noexcept:
    cdef int64_t number = 0
    cdef int position
    search[0] = PositionQuery(1, 1, 0, False)
    for position in range(3, call.argc, 2):
        if position + 1 == call.argc or not parse_integer(call.argv[position + 1], &number):
            return False
        if is_keyword(call.argv[position], b"rank") and number != 0 and number != INT64_MIN:
            search.rank = number
        elif is_keyword(call.argv[position], b"count") and number >= 0:
            search.count = number
            search.has_count = True
        elif is_keyword(call.argv[position], b"maxlen") and number >= 0:
            search.max_length = number
        else:
            return False
    return True


cdef Outcome lpos(NativeCall call) except FAILED:
    cdef ListValue value = _as_list(call.find())
    cdef PositionQuery search
    if value is None or not _parse_position_query(call, &search):
        return DECLINED
    cdef Ranks rest = outermost(&value.elements, search.max_length or value.elements.size, search.rank < 0)
    cdef Py_ssize_t[MAX_ELEMENTS] places
    cdef Py_ssize_t place, found = 0
    cdef int64_t skipped = max(search.rank, -search.rank) - 1, wanted = search.count or rest.count
    if rest.count > MAX_ELEMENTS:
        return DECLINED
    while found < wanted and (place := find(&value.elements, call.argv[2], rest)) >= 0:
        rest = Ranks(place + rest.step, rest.count - (place - rest.first) * rest.step - 1, rest.step)
        if skipped:
            skipped -= 1
        else:
            places[found] = place
            found += 1
    if search.has_count:
        write_array(&call.reply, found)
    elif not found:
        write_null(&call.reply, call.resp)
    for place in places[:found]:
        write_integer(&call.reply, place)
    call.count_read()
    return DONE


HANDLERS |= {
    "LPUSH": handler(lpush),
    "RPUSH": handler(rpush),
    "LPUSHX": handler(lpushx),
    "RPUSHX": handler(rpushx),
    "LPOP": handler(lpop),
    "RPOP": handler(rpop),
    "LMOVE": handler(lmove),
    "RPOPLPUSH": handler(rpoplpush),
    "BLMOVE": handler(lmove),
    "BRPOPLPUSH": handler(rpoplpush),
    "LSET": handler(lset),
    "LREM": handler(lrem),
    "LTRIM": handler(ltrim),
    "LLEN": handler(llen),
    "LINDEX": handler(lindex),
    "LRANGE": handler(lrange),
    "LPOS": handler(lpos),
}

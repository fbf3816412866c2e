"""The pops from the first of several lists or sorted sets. BLMOVE and BRPOPLPUSH are in `lists.pxi`."""

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.timeouts cimport parse_timeout
from shoal.node.commands.native.tree_replies cimport FLAT_PAIRS, NESTED_PAIRS, TEXTS, write_items, write_range
from shoal.node.dataset.native cimport lists, sorted_sets
from shoal.node.dataset.native.btree cimport Ranks, outermost
from shoal.node.dataset.native.lists cimport ListValue
from shoal.node.dataset.native.sorted_sets cimport SortedSet, order_of
from shoal.node.resp.native.buffer cimport Slice, is_keyword, literal, parse_integer
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer, write_null_array

cdef enum:
    NO_COUNT = 0  # one element, which is not in an array of its own


cdef struct Pop:
    int first_key, key_count
    const Slice* timeout  # NULL if the command does not block
    bint from_end  # RIGHT or MAX
    int64_t count


cdef Outcome blpop(NativeCall call) except FAILED:
    return _take_or_wait(call, ListValue, _single(call, False))


cdef Outcome brpop(NativeCall call) except FAILED:
    return _take_or_wait(call, ListValue, _single(call, True))


cdef Outcome bzpopmin(NativeCall call) except FAILED:
    return _take_or_wait(call, SortedSet, _single(call, False))


cdef Outcome bzpopmax(NativeCall call) except FAILED:
    return _take_or_wait(call, SortedSet, _single(call, True))


cdef Outcome blmpop(NativeCall call) except FAILED:
    return _multiple(call, ListValue, b"left", b"right", blocks=True)


cdef Outcome bzmpop(NativeCall call) except FAILED:
    return _multiple(call, SortedSet, b"min", b"max", blocks=True)


cdef Outcome lmpop(NativeCall call) except FAILED:
    return _multiple(call, ListValue, b"left", b"right", blocks=False)


cdef Outcome zmpop(NativeCall call) except FAILED:
    return _multiple(call, SortedSet, b"min", b"max", blocks=False)


cdef inline Pop _single(NativeCall call, bint from_end) noexcept:
    """`key [key …] timeout`"""
    return Pop(1, call.argc - 2, call.argv + call.argc - 1, from_end, NO_COUNT)


cdef Outcome _multiple(
    NativeCall call, type kind, const char* start, const char* end, bint blocks
) except FAILED:
    """`[timeout] numkeys key [key …] where [COUNT count]`"""
    cdef int64_t key_count = 0
    cdef int first = 2 + blocks
    if not (parse_integer(call.argv[first - 1], &key_count) and 0 < key_count < call.argc - first):
        return DECLINED
    cdef const Slice* where = call.argv + first + key_count
    cdef int64_t options = call.argc - first - key_count - 1
    cdef Pop pop = Pop(first, <int>key_count, NULL, is_keyword(where[0], end), 1)
    if blocks:
        pop.timeout = call.argv + 1
    if not (pop.from_end or is_keyword(where[0], start)):
        return DECLINED
    if options and not (options == 2 and is_keyword(where[1], b"count")):
        return DECLINED
    if options and not (parse_integer(where[2], &pop.count) and pop.count > 0):
        return DECLINED
    return _take_or_wait(call, kind, pop)


cdef Outcome _take_or_wait(NativeCall call, type kind, Pop pop) except FAILED:
    """Pop from the first key that exists, or block until one does."""
    cdef int64_t timeout_ms = 0
    cdef int position
    if pop.timeout is not NULL and not parse_timeout(pop.timeout[0], &timeout_ms):
        return DECLINED
    for position in range(pop.first_key, pop.first_key + pop.key_count):
        found = call.find_for_change_at(position)
        if found is None:
            continue
        if type(found) is not kind:
            return DECLINED
        if kind is ListValue:
            return _take_elements(call, <ListValue>found, pop)
        return _take_members(call, <SortedSet>found, pop)
    if pop.timeout is NULL:
        write_null_array(&call.reply, call.resp)
        return DONE
    return call.wait_for_keys(pop.first_key, pop.key_count, kind, timeout_ms)


cdef Outcome _take_elements(NativeCall call, ListValue value, Pop pop) except FAILED:
    cdef Ranks ranks = outermost(&value.elements, pop.count or 1, pop.from_end)
    write_array(&call.reply, 2)
    write_bulk(&call.reply, call.place.key)
    if pop.count != NO_COUNT:
        write_array(&call.reply, ranks.count)
    if not write_items(call, &value.elements, ranks, TEXTS):
        return DECLINED
    _propagate_pop(call, b"RPOP" if pop.from_end else b"LPOP", pop, ranks.count)
    lists.drop(value, ranks)
    return finish_removal(call, "rpop" if pop.from_end else "lpop", ranks.count, value.elements.size)


cdef Outcome _take_members(NativeCall call, SortedSet value, Pop pop) except FAILED:
    cdef Ranks ranks = outermost(order_of(value), pop.count or 1, pop.from_end)
    write_array(&call.reply, 3 if pop.count == NO_COUNT else 2)
    write_bulk(&call.reply, call.place.key)
    if pop.count == NO_COUNT:
        if not write_items(call, order_of(value), ranks, FLAT_PAIRS):
            return DECLINED
    elif not write_range(call, order_of(value), ranks, NESTED_PAIRS):
        return DECLINED
    _propagate_pop(call, b"ZPOPMAX" if pop.from_end else b"ZPOPMIN", pop, ranks.count)
    sorted_sets.drop(value, ranks)
    return finish_removal(call, "zpopmax" if pop.from_end else "zpopmin", ranks.count, order_of(value).size)


cdef int _propagate_pop(NativeCall call, const char* name, Pop pop, Py_ssize_t taken) except -1:
    """Propagate the pop that does not block."""
    if call.is_propagating:
        write_array(&call.propagated, 2 if pop.count == NO_COUNT else 3)
        write_bulk(&call.propagated, literal(name))
        write_bulk(&call.propagated, call.place.key)
        if pop.count != NO_COUNT:
            write_bulk_integer(&call.propagated, taken)


HANDLERS |= {
    "BLMPOP": handler(blmpop),
    "BLPOP": handler(blpop),
    "BRPOP": handler(brpop),
    "BZMPOP": handler(bzmpop),
    "BZPOPMAX": handler(bzpopmax),
    "BZPOPMIN": handler(bzpopmin),
    "LMPOP": handler(lmpop),
    "ZMPOP": handler(zmpop),
}

"""Adds, removes, pops and reads the members of a sorted set. `sorted_ranges.pxi` has the ranges."""

from libc.math cimport isnan, signbit
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.score_updates cimport CH, INCR, is_allowed, is_change, parse_add_options
from shoal.node.commands.native.scores cimport parse_score
from shoal.node.commands.native.tree_replies cimport FLAT_PAIRS, pairs_for, write_range
from shoal.node.dataset.native cimport sorted_sets
from shoal.node.dataset.native.btree cimport Ranks, outermost
from shoal.node.dataset.native.sorted_sets cimport Lookup, SortedSet, as_sorted_set, order_of
from shoal.node.resp.native.buffer cimport Slice, is_keyword, parse_integer
from shoal.node.resp.native.writer cimport (
    write_array, write_double, write_integer, write_null, write_null_array
)

# --- adding ------------------------------------------------------------------------------------------


cdef inline bint _is_negative_zero(double score) noexcept:
    return score == 0 and signbit(score)


cdef Outcome zadd(NativeCall call) except FAILED:
    cdef int position, added = 0, stored = 0, options = 0
    cdef int first = parse_add_options(call, &options)
    cdef Lookup member
    cdef double score
    if first == call.argc or (call.argc - first) % 2 or call.argc > MAX_ELEMENTS:
        return DECLINED
    if options & INCR:
        return _increment(call, call.argv + first, options) if call.argc == first + 2 else DECLINED
    for position in range(call.argc - 2, first - 1, -2):  # ends with the first score, which is used next
        if not parse_score(call.argv[position], &score) or _is_negative_zero(score):
            return DECLINED
    found = call.find_for_change()
    cdef SortedSet value = SortedSet.__new__(SortedSet) if found is None else as_sorted_set(found)
    if value is None:
        return DECLINED
    call.touch()
    for position in range(first, call.argc, 2):
        if position > first:
            parse_score(call.argv[position], &score)
        sorted_sets.look_up(value, call.argv[position + 1], &member)
        if is_allowed(options, &member, score) and is_change(&member, score):
            sorted_sets.store(value, &member, score)
            added += not member.exists
            stored += 1
    if found is None and added:
        call.add(value)
    call.changed("zadd", stored)
    write_integer(&call.reply, stored if options & CH else added)
    return DONE


cdef Outcome zincrby(NativeCall call) except FAILED:
    return _increment(call, call.argv + 2, 0)


cdef Outcome _increment(NativeCall call, const Slice* pair, int options) except FAILED:
    found = call.find_for_change()
    cdef SortedSet value = SortedSet.__new__(SortedSet) if found is None else as_sorted_set(found)
    cdef Lookup member
    cdef double score
    if value is None or not parse_score(pair[0], &score):
        return DECLINED
    sorted_sets.look_up(value, pair[1], &member)
    if member.exists:
        score += member.score
    if isnan(score) or _is_negative_zero(score):
        return DECLINED
    call.touch()
    if not is_allowed(options, &member, score):
        write_null(&call.reply, call.resp)
        return DONE
    write_double(&call.reply, score, call.resp)
    if is_change(&member, score):
        sorted_sets.store(value, &member, score)
        if found is None:
            call.add(value)
        call.changed("zincr", 1)
    return DONE


# --- removing ----------------------------------------------------------------------------------------


cdef Outcome zrem(NativeCall call) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find_for_change())
    cdef int position, count = 0
    cdef Lookup member
    if value is None or call.argc > MAX_ELEMENTS:
        return DECLINED
    for position in range(2, call.argc):
        sorted_sets.look_up(value, call.argv[position], &member)
        if member.exists:
            sorted_sets.delete(value, &member)
            count += 1
    write_integer(&call.reply, count)
    return finish_removal(call, "zrem", count, order_of(value).size)


cdef Outcome zpopmin(NativeCall call) except FAILED:
    return _pop_members(call, highest=False)


cdef Outcome zpopmax(NativeCall call) except FAILED:
    return _pop_members(call, highest=True)


cdef Outcome _pop_members(NativeCall call, bint highest) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find_for_change())
    cdef bint has_count = call.argc == 3
    cdef int64_t count = 1
    if value is None or call.argc > 3 or (has_count and not parse_integer(call.argv[2], &count)) or count < 0:
        return DECLINED
    cdef Ranks ranks = outermost(order_of(value), count, highest)
    if not write_range(call, order_of(value), ranks, pairs_for(call) if has_count else FLAT_PAIRS):
        return DECLINED
    sorted_sets.drop(value, ranks)
    return finish_removal(call, "zpopmax" if highest else "zpopmin", ranks.count, order_of(value).size)


# --- counts, scores and ranks ------------------------------------------------------------------------


cdef Outcome zcard(NativeCall call) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find())
    if value is None:
        return DECLINED
    write_integer(&call.reply, order_of(value).size)
    call.count_read()
    return DONE


cdef Outcome zscore(NativeCall call) except FAILED:
    """Also writes the elements of the reply to ZMSCORE."""
    cdef SortedSet value = as_sorted_set(call.find())
    cdef Lookup member
    cdef int position
    if value is None or call.argc > MAX_ELEMENTS:
        return DECLINED
    for position in range(2, call.argc):
        sorted_sets.look_up(value, call.argv[position], &member)
        if member.exists:
            write_double(&call.reply, member.score, call.resp)
        else:
            write_null(&call.reply, call.resp)
    call.count_read()
    return DONE


cdef Outcome zmscore(NativeCall call) except FAILED:
    write_array(&call.reply, call.argc - 2)
    return zscore(call)


cdef Outcome zrank(NativeCall call) except FAILED:
    return _rank(call, from_top=False)


cdef Outcome zrevrank(NativeCall call) except FAILED:
    return _rank(call, from_top=True)


cdef Outcome _rank(NativeCall call, bint from_top) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find())
    cdef bint with_score = call.argc == 4 and is_keyword(call.argv[3], b"withscore")
    cdef Py_ssize_t rank
    cdef Lookup member
    if value is None or call.argc > 3 + with_score:
        return DECLINED
    sorted_sets.look_up(value, call.argv[2], &member)
    call.count_read()
    if not member.exists:
        (write_null_array if with_score else write_null)(&call.reply, call.resp)
        return DONE
    rank = sorted_sets.rank_of(value, &member)
    if with_score:
        write_array(&call.reply, 2)
    write_integer(&call.reply, order_of(value).size - 1 - rank if from_top else rank)
    if with_score:
        write_double(&call.reply, member.score, call.resp)
    return DONE


HANDLERS |= {
    "ZADD": handler(zadd),
    "ZINCRBY": handler(zincrby),
    "ZREM": handler(zrem),
    "ZPOPMIN": handler(zpopmin),
    "ZPOPMAX": handler(zpopmax),
    "ZCARD": handler(zcard),
    "ZMSCORE": handler(zmscore),
    "ZSCORE": handler(zscore),
    "ZRANK": handler(zrank),
    "ZREVRANK": handler(zrevrank),
}

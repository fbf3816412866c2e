"""Adds, removes and reads the members of a sorted set, one by one or in ranges of ranks or scores."""

from libc.math cimport isnan, signbit
from libc.stdint cimport int64_t

from shoal.node.commands.native.blocking cimport begin_pop, first_container
from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.scores cimport parse_bound, parse_score
from shoal.node.commands.native.tree_replies cimport (
    FLAT_PAIRS, NESTED_PAIRS, TEXTS, Layout, write_items, write_range,
)
from shoal.node.dataset.native.btree cimport Ranks, between, outermost
from shoal.node.dataset.native.sorted_sets cimport Lookup, ScoreBound, SortedSet
from shoal.node.resp.native.buffer cimport Slice, is_keyword, parse_integer
from shoal.node.resp.native.writer cimport write_double, write_integer, write_null

cdef SortedSet MISSING = SortedSet()  # stands in for a missing key, and stays empty


cdef inline SortedSet _as_sorted_set(found):
    """Return None if the handler must decline."""
    if found is None:
        return MISSING
    return <SortedSet>found if type(found) is SortedSet else None


cdef inline Layout _pairs(NativeCall call) noexcept:
    return NESTED_PAIRS if call.resp == 3 else FLAT_PAIRS


cdef bint _parse_scores(SortedSet value, Slice low_text, Slice high_text, Ranks* ranks) except -1:
    cdef ScoreBound low, high
    if not (parse_bound(low_text, &low) and parse_bound(high_text, &high)):
        return False
    ranks[0] = value.ranks_within(low, high)
    return True


# --- adding ------------------------------------------------------------------------------------------


cdef enum Condition:
    ALWAYS
    IF_MISSING
    IF_PRESENT
    IF_GREATER
    IF_LESS


cdef Condition _parse_condition(Slice word) noexcept:
    if is_keyword(word, b"nx"):
        return IF_MISSING
    if is_keyword(word, b"xx"):
        return IF_PRESENT
    if is_keyword(word, b"gt"):
        return IF_GREATER
    return IF_LESS if is_keyword(word, b"lt") else ALWAYS


cdef bint _should_store(Condition condition, const Lookup* member, double score) noexcept:
    if not member.exists:
        return condition != IF_PRESENT
    if condition == IF_MISSING or score == member.score:
        return False
    return condition != (IF_LESS if score > member.score else IF_GREATER)


cdef inline bint _is_negative_zero(double score) noexcept:
    return score == 0 and signbit(score)


cdef Outcome zadd(NativeCall call) except FAILED:
    """Handles at most one of NX, XX, GT and LT, and then CH."""
    cdef SortedSet found = _as_sorted_set(call.find_for_change())
    cdef Condition condition = _parse_condition(call.argv[2])
    cdef int position, added = 0, first = 2 if condition == ALWAYS else 3
    cdef bint counts_updates = is_keyword(call.argv[first], b"ch")
    cdef int64_t changes_before = call.changes
    cdef Lookup member
    cdef double score
    first += counts_updates
    if found is None or first == call.argc or (call.argc - first) % 2 or call.argc > MAX_ELEMENTS:
        return DECLINED
    for position in range(first, call.argc, 2):
        if not parse_score(call.argv[position], &score) or _is_negative_zero(score):
            return DECLINED
    cdef SortedSet value = SortedSet.__new__(SortedSet) if found is MISSING else found
    call.touch()
    for position in range(first, call.argc, 2):
        parse_score(call.argv[position], &score)
        value.look_up(call.argv[position + 1], &member)
        if _should_store(condition, &member, score):
            value.store(&member, score)
            added += not member.exists
            call.changes += 1
    if found is MISSING and added:
        call.add(value)
    write_integer(&call.reply, call.changes - changes_before if counts_updates else added)
    return DONE


cdef Outcome zincrby(NativeCall call) except FAILED:
    cdef SortedSet found = _as_sorted_set(call.find_for_change())
    cdef Lookup member
    cdef double score
    if found is None or not parse_score(call.argv[2], &score):
        return DECLINED
    cdef SortedSet value = SortedSet.__new__(SortedSet) if found is MISSING else found
    value.look_up(call.argv[3], &member)
    if member.exists:
        score += member.score
    if isnan(score) or _is_negative_zero(score):
        return DECLINED
    write_double(&call.reply, score, call.resp)
    call.touch()
    if _should_store(ALWAYS, &member, score):
        value.store(&member, score)
        call.changes += 1
    if found is MISSING:
        call.add(value)
    return DONE


# --- removing ----------------------------------------------------------------------------------------


cdef Outcome zrem(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find_for_change())
    cdef int position, count = 0
    cdef Lookup member
    if value is None or call.argc > MAX_ELEMENTS:
        return DECLINED
    for position in range(2, call.argc):
        value.look_up(call.argv[position], &member)
        if member.exists:
            value.delete(&member)
            count += 1
    write_integer(&call.reply, count)
    return finish_removal(call, count, value.ordered.size)


cdef Outcome zremrangebyscore(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find_for_change())
    cdef Ranks ranks
    if value is None or not _parse_scores(value, call.argv[2], call.argv[3], &ranks):
        return DECLINED
    return _remove_range(call, value, ranks)


cdef Outcome zremrangebyrank(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find_for_change())
    cdef int64_t first, last
    if value is None or not (parse_integer(call.argv[2], &first) and parse_integer(call.argv[3], &last)):
        return DECLINED
    return _remove_range(call, value, between(&value.ordered, first, last))


cdef Outcome _remove_range(NativeCall call, SortedSet value, Ranks ranks) except FAILED:
    if ranks.count > MAX_ELEMENTS:
        return DECLINED
    write_integer(&call.reply, ranks.count)
    value.drop(ranks)
    return finish_removal(call, ranks.count, value.ordered.size)


cdef Outcome zpopmin(NativeCall call) except FAILED:
    return _pop(call, highest=False)


cdef Outcome zpopmax(NativeCall call) except FAILED:
    return _pop(call, highest=True)


cdef Outcome _pop(NativeCall call, bint highest) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find_for_change())
    cdef bint has_count = call.argc == 3
    cdef int64_t count = 1
    if value is None or call.argc > 3 or (has_count and not parse_integer(call.argv[2], &count)) or count < 0:
        return DECLINED
    cdef Ranks ranks = outermost(&value.ordered, count, highest)
    if not write_range(call, &value.ordered, ranks, _pairs(call) if has_count else FLAT_PAIRS):
        return DECLINED
    value.drop(ranks)
    return finish_removal(call, ranks.count, value.ordered.size)


cdef Outcome bzpopmin(NativeCall call) except FAILED:
    return _pop_first(call, highest=False)


cdef Outcome bzpopmax(NativeCall call) except FAILED:
    return _pop_first(call, highest=True)


cdef Outcome _pop_first(NativeCall call, bint highest) except FAILED:
    cdef SortedSet value = first_container(call, SortedSet)
    if value is None:
        return DECLINED
    cdef Ranks ranks = outermost(&value.ordered, 1, highest)
    begin_pop(call, b"ZPOPMAX" if highest else b"ZPOPMIN", 2)
    if not write_items(call, &value.ordered, ranks, FLAT_PAIRS):
        return DECLINED
    value.drop(ranks)
    return finish_removal(call, 1, value.ordered.size)


# --- counts, scores and ranks ------------------------------------------------------------------------


cdef Outcome zcard(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    if value is None:
        return DECLINED
    write_integer(&call.reply, value.ordered.size)
    call.count_read()
    return DONE


cdef Outcome zcount(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    cdef Ranks ranks
    if value is None or not _parse_scores(value, call.argv[2], call.argv[3], &ranks):
        return DECLINED
    write_integer(&call.reply, ranks.count)
    call.count_read()
    return DONE


cdef Outcome zscore(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    cdef Lookup member
    if value is None:
        return DECLINED
    value.look_up(call.argv[2], &member)
    if member.exists:
        write_double(&call.reply, member.score, call.resp)
    else:
        write_null(&call.reply, call.resp)
    call.count_read()
    return DONE


cdef Outcome zrank(NativeCall call) except FAILED:
    return _rank(call, from_top=False)


cdef Outcome zrevrank(NativeCall call) except FAILED:
    return _rank(call, from_top=True)


cdef Outcome _rank(NativeCall call, bint from_top) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    cdef Py_ssize_t rank
    cdef Lookup member
    if value is None or call.argc > 3:
        return DECLINED
    value.look_up(call.argv[2], &member)
    if member.exists:
        rank = value.rank_of(&member)
        write_integer(&call.reply, value.ordered.size - 1 - rank if from_top else rank)
    else:
        write_null(&call.reply, call.resp)
    call.count_read()
    return DONE


# --- ranges ------------------------------------------------------------------------------------------


cdef struct Query:
    bint by_score, reverse, with_scores
    int64_t offset, limit


cdef Outcome zrange(NativeCall call) except FAILED:
    return _read_range(call, by_score=False, reverse=False)


cdef Outcome zrevrange(NativeCall call) except FAILED:
    return _read_range(call, by_score=False, reverse=True)


cdef Outcome zrangebyscore(NativeCall call) except FAILED:
    return _read_range(call, by_score=True, reverse=False)


cdef Outcome zrevrangebyscore(NativeCall call) except FAILED:
    return _read_range(call, by_score=True, reverse=True)


cdef Outcome _read_range(NativeCall call, bint by_score, bint reverse) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    cdef Query query = Query(by_score, reverse, with_scores=False, offset=0, limit=-1)
    cdef Ranks ranks
    if value is None or not _parse_options(call, &query):
        return DECLINED
    if not (_select_by_score if query.by_score else _select_by_rank)(value, call.argv + 2, query, &ranks):
        return DECLINED
    if not write_range(call, &value.ordered, ranks, _pairs(call) if query.with_scores else TEXTS):
        return DECLINED
    call.count_read()
    return DONE


cdef bint _parse_options(NativeCall call, Query* query) noexcept:
    cdef bint is_zrange = not (query.by_score or query.reverse)
    cdef const Slice* word = call.argv + 4
    cdef const Slice* end = call.argv + call.argc
    while word < end:
        if is_keyword(word[0], b"withscores"):
            query.with_scores = True
        elif is_keyword(word[0], b"byscore") and is_zrange and not query.by_score:
            query.by_score = True
        elif is_keyword(word[0], b"rev") and is_zrange and not query.reverse:
            query.reverse = True
        elif is_keyword(word[0], b"limit") and query.by_score and end - word > 2:
            if not (parse_integer(word[1], &query.offset) and parse_integer(word[2], &query.limit)):
                return False
            word += 2
        else:
            return False
        word += 1
    return query.offset >= 0


cdef bint _select_by_rank(SortedSet value, const Slice* ends, Query query, Ranks* ranks) except -1:
    cdef int64_t first, last
    if not (parse_integer(ends[0], &first) and parse_integer(ends[1], &last)):
        return False
    ranks[0] = between(&value.ordered, first, last)
    if query.reverse:
        ranks[0] = Ranks(value.ordered.size - 1 - ranks.first, ranks.count, -1)
    return True


cdef bint _select_by_score(SortedSet value, const Slice* ends, Query query, Ranks* ranks) except -1:
    if not _parse_scores(value, ends[query.reverse], ends[not query.reverse], ranks):
        return False
    if query.reverse:
        ranks[0] = Ranks(ranks.first + ranks.count - 1, ranks.count, -1)
    cdef Py_ssize_t skipped = min(query.offset, ranks.count)
    ranks.first += skipped * ranks.step
    ranks.count -= skipped
    if query.limit >= 0:
        ranks.count = min(ranks.count, query.limit)
    return True


HANDLERS = {
    "ZADD": handler(zadd),
    "ZINCRBY": handler(zincrby),
    "ZREM": handler(zrem),
    "ZREMRANGEBYSCORE": handler(zremrangebyscore),
    "ZREMRANGEBYRANK": handler(zremrangebyrank),
    "BZPOPMIN": handler(bzpopmin),
    "BZPOPMAX": handler(bzpopmax),
    "ZPOPMIN": handler(zpopmin),
    "ZPOPMAX": handler(zpopmax),
    "ZCARD": handler(zcard),
    "ZCOUNT": handler(zcount),
    "ZSCORE": handler(zscore),
    "ZRANK": handler(zrank),
    "ZREVRANK": handler(zrevrank),
    "ZRANGE": handler(zrange),
    "ZREVRANGE": handler(zrevrange),
    "ZRANGEBYSCORE": handler(zrangebyscore),
    "ZREVRANGEBYSCORE": handler(zrevrangebyscore),
}

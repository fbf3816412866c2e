"""Reads, counts and removes ranges of a sorted set, by rank, by score or by member."""

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.scores cimport parse_bound
from shoal.node.commands.native.tree_replies cimport TEXTS, pairs_for, write_range
from shoal.node.dataset.native cimport sorted_sets
from shoal.node.dataset.native.btree cimport Ranks, between
from shoal.node.dataset.native.sorted_sets cimport ScoreBound, SortedSet, as_sorted_set, order_of
from shoal.node.resp.native.buffer cimport Slice, is_keyword, parse_integer
from shoal.node.resp.native.writer cimport write_integer


cdef enum By:
    RANK
    SCORE
    LEX


cdef bint _select(SortedSet value, By by, Slice low, Slice high, Ranks* ranks) except -1:
    """Find the ascending ranks between two bounds. Returns False if a bound cannot be read."""
    cdef ScoreBound lowest, highest
    cdef int64_t first, last
    if by == RANK and parse_integer(low, &first) and parse_integer(high, &last):
        ranks[0] = between(order_of(value), first, last)
    elif by == SCORE and parse_bound(low, &lowest) and parse_bound(high, &highest):
        ranks[0] = sorted_sets.ranks_within(value, lowest, highest)
    elif by == LEX and _is_lex_bound(low) and _is_lex_bound(high):
        first = _lex_rank(value, low, low.data[0] == c'(')
        ranks[0] = Ranks(first, max(_lex_rank(value, high, high.data[0] == c'[') - first, 0), 1)
    else:
        return False
    return True


cdef inline bint _is_lex_bound(Slice bound) noexcept:
    return bound.size > 0 and (bound.data[0] in b"[(" or (bound.size == 1 and bound.data[0] in b"+-"))


cdef Py_ssize_t _lex_rank(SortedSet value, Slice bound, bint after) except -1:
    if bound.data[0] in b"+-":
        return order_of(value).size if bound.data[0] == c'+' else 0
    return sorted_sets.rank_of_text(value, Slice(bound.data + 1, bound.size - 1), after)


# --- counting and removing ---------------------------------------------------------------------------


cdef Outcome zcount(NativeCall call) except FAILED:
    return _count(call, SCORE)


cdef Outcome zlexcount(NativeCall call) except FAILED:
    return _count(call, LEX)


cdef Outcome _count(NativeCall call, By by) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find())
    cdef Ranks ranks
    if value is None or not _select(value, by, call.argv[2], call.argv[3], &ranks):
        return DECLINED
    write_integer(&call.reply, ranks.count)
    call.count_read()
    return DONE


cdef Outcome zremrangebyrank(NativeCall call) except FAILED:
    return _remove(call, RANK, "zremrangebyrank")


cdef Outcome zremrangebyscore(NativeCall call) except FAILED:
    return _remove(call, SCORE, "zremrangebyscore")


cdef Outcome zremrangebylex(NativeCall call) except FAILED:
    return _remove(call, LEX, "zremrangebylex")


cdef Outcome _remove(NativeCall call, By by, str event) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find_for_change())
    cdef Ranks ranks
    if value is None or not _select(value, by, call.argv[2], call.argv[3], &ranks):
        return DECLINED
    if ranks.count > MAX_ELEMENTS:
        return DECLINED
    write_integer(&call.reply, ranks.count)
    sorted_sets.drop(value, ranks)
    return finish_removal(call, event, ranks.count, order_of(value).size)


# --- reading -----------------------------------------------------------------------------------------


cdef struct Query:
    By by
    bint reverse, with_scores
    int64_t offset, limit


cdef Outcome zrange(NativeCall call) except FAILED:
    return _read(call, RANK, reverse=False)


cdef Outcome zrevrange(NativeCall call) except FAILED:
    return _read(call, RANK, reverse=True)


cdef Outcome zrangebyscore(NativeCall call) except FAILED:
    return _read(call, SCORE, reverse=False)


cdef Outcome zrevrangebyscore(NativeCall call) except FAILED:
    return _read(call, SCORE, reverse=True)


cdef Outcome zrangebylex(NativeCall call) except FAILED:
    return _read(call, LEX, reverse=False)


cdef Outcome zrevrangebylex(NativeCall call) except FAILED:
    return _read(call, LEX, reverse=True)


cdef Outcome _read(NativeCall call, By by, bint reverse) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find())
    cdef Query query = Query(by, reverse, with_scores=False, offset=0, limit=-1)
    cdef Ranks ranks
    if value is None or not _parse_options(call, &query):
        return DECLINED
    cdef bint is_swapped = query.reverse and query.by != RANK
    if not _select(value, query.by, call.argv[2 + is_swapped], call.argv[3 - is_swapped], &ranks):
        return DECLINED
    if is_swapped:
        ranks = Ranks(ranks.first + ranks.count - 1, ranks.count, -1)
    elif query.reverse:
        ranks = Ranks(order_of(value).size - 1 - ranks.first, ranks.count, -1)
    ranks = _limited(ranks, query.offset, query.limit)
    if not write_range(call, order_of(value), ranks, pairs_for(call) if query.with_scores else TEXTS):
        return DECLINED
    call.count_read()
    return DONE


cdef bint _parse_options(NativeCall call, Query* query) noexcept:
    cdef bint has_limit = False, is_zrange = query.by == RANK and not query.reverse
    cdef const Slice* word = call.argv + 4
    cdef const Slice* end = call.argv + call.argc
    while word < end:
        if is_keyword(word[0], b"withscores"):
            query.with_scores = True
        elif is_keyword(word[0], b"byscore") and is_zrange and query.by == RANK:
            query.by = SCORE
        elif is_keyword(word[0], b"bylex") and is_zrange and query.by == RANK:
            query.by = LEX
        elif is_keyword(word[0], b"rev") and is_zrange and not query.reverse:
            query.reverse = True
        elif is_keyword(word[0], b"limit") and end - word > 2:
            if not (parse_integer(word[1], &query.offset) and parse_integer(word[2], &query.limit)):
                return False
            has_limit = True
            word += 2
        else:
            return False
        word += 1
    if (query.by == RANK and has_limit) or (query.by == LEX and query.with_scores):
        return False
    return query.offset >= 0


cdef inline Ranks _limited(Ranks ranks, int64_t offset, int64_t limit) noexcept:
    cdef Py_ssize_t skipped = min(offset, ranks.count), left = ranks.count - skipped
    return Ranks(ranks.first + skipped * ranks.step, left if limit < 0 else min(left, limit), ranks.step)


HANDLERS |= {
    "ZCOUNT": handler(zcount),
    "ZLEXCOUNT": handler(zlexcount),
    "ZRANGE": handler(zrange),
    "ZRANGEBYLEX": handler(zrangebylex),
    "ZRANGEBYSCORE": handler(zrangebyscore),
    "ZREMRANGEBYLEX": handler(zremrangebylex),
    "ZREMRANGEBYRANK": handler(zremrangebyrank),
    "ZREMRANGEBYSCORE": handler(zremrangebyscore),
    "ZREVRANGE": handler(zrevrange),
    "ZREVRANGEBYLEX": handler(zrevrangebylex),
    "ZREVRANGEBYSCORE": handler(zrevrangebyscore),
}

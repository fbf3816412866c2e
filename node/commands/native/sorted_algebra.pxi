"""Unions, intersections and differences of sorted sets. `types/sorted_set_algebra.py` has the rules."""

from libc.math cimport signbit
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.scores cimport parse_score
from shoal.node.dataset.native cimport score_loops, sorted_sets
from shoal.node.dataset.native.btree cimport Cursor, cursor_at, pace, read
from shoal.node.dataset.native.btree_items cimport Item, text_of
from shoal.node.dataset.native.sorted_rows cimport Row, Rows
from shoal.node.dataset.native.sorted_sets cimport Lookup, SortedSet, as_sorted_set, order_of
from shoal.node.resp.native.buffer cimport is_keyword, parse_integer, slice_of
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_double, write_integer

from shoal.node.dataset.structures.long_calls import let_threads_run

cdef enum:
    MAX_SOURCES = 64

cdef enum Algebra:
    UNION
    INTERSECTION
    DIFFERENCE


cdef struct Source:
    void* value  # a SortedSet, which the keyspace keeps alive
    Py_ssize_t size
    double weight


cdef struct Combination:
    Algebra algebra
    Source[MAX_SOURCES] sources  # the smaller ones first, except in a difference
    int64_t count
    int first_key  # its position in argv
    int aggregate


cdef Outcome zunion(NativeCall call) except FAILED:
    return _return_combination(call, UNION)


cdef Outcome zinter(NativeCall call) except FAILED:
    return _return_combination(call, INTERSECTION)


cdef Outcome zdiff(NativeCall call) except FAILED:
    return _return_combination(call, DIFFERENCE)


cdef Outcome zunionstore(NativeCall call) except FAILED:
    return _store_combination(call, UNION, "zunionstore")


cdef Outcome zinterstore(NativeCall call) except FAILED:
    return _store_combination(call, INTERSECTION, "zinterstore")


cdef Outcome zdiffstore(NativeCall call) except FAILED:
    return _store_combination(call, DIFFERENCE, "zdiffstore")


cdef Outcome zintercard(NativeCall call) except FAILED:
    """Handles it without options, because Python stops early at a LIMIT."""
    cdef Combination request
    if not _parse_combination(call, INTERSECTION, 1, call.argc, &request):
        return DECLINED
    if request.first_key + request.count < call.argc or not _is_small(&request):
        return DECLINED
    write_integer(&call.reply, _rows_of(&request).size)
    _count_reads(call, &request)
    return DONE


cdef Outcome _return_combination(NativeCall call, Algebra algebra) except FAILED:
    cdef Combination request
    cdef bint with_scores = is_keyword(call.argv[call.argc - 1], b"withscores")
    cdef bint is_nested = with_scores and call.resp == 3
    cdef Py_ssize_t max_size = call.reply.size + MAX_REPLY_BYTES
    cdef Row row
    if not _parse_combination(call, algebra, 1, call.argc - with_scores, &request) or not _is_small(&request):
        return DECLINED
    cdef Rows rows = _rows_of(&request)
    rows.sort()
    write_array(&call.reply, 2 * rows.size if with_scores and not is_nested else rows.size)
    for row in rows.rows[:rows.size]:
        if call.reply.size + len(<bytes>row.member) > max_size:
            return DECLINED
        if is_nested:
            write_array(&call.reply, 2)
        write_bulk(&call.reply, slice_of(<bytes>row.member))
        if with_scores:
            write_double(&call.reply, row.score, call.resp)
    _count_reads(call, &request)
    return DONE


cdef bint _is_small(const Combination* request) noexcept:
    """Whether the result must be short enough for a compiled reply."""
    cdef Py_ssize_t index, size = 0
    for index in range(request.count if request.algebra == UNION else 1):
        size += request.sources[index].size
    return size <= MAX_ELEMENTS


cdef bint _parse_combination(
    NativeCall call, Algebra algebra, int count_at, int end, Combination* request
) except -1:
    """Read `numkeys key… [WEIGHTS weight…] [AGGREGATE SUM|MIN|MAX]`, which ends before `end`."""
    if not parse_integer(call.argv[count_at], &request.count) or not 0 < request.count <= MAX_SOURCES:
        return False
    request.algebra = algebra
    request.first_key = count_at + 1
    cdef int index, options_at = request.first_key + request.count
    cdef bint has_weights = options_at < end and is_keyword(call.argv[options_at], b"weights")
    cdef double weight = 1
    cdef SortedSet value
    request.aggregate = _parse_aggregate(call, options_at + has_weights * (1 + request.count), end)
    if request.aggregate < 0 or (algebra == DIFFERENCE and options_at < end):
        return False
    for index in range(request.count):
        value = as_sorted_set(call.find_at(request.first_key + index))
        if value is None or (has_weights and not parse_score(call.argv[options_at + 1 + index], &weight)):
            return False
        request.sources[index] = Source(<void*>value, order_of(value).size, weight)
        if algebra != DIFFERENCE:
            _sort_last_by_size(request.sources, index)
    return True


cdef int _parse_aggregate(NativeCall call, int position, int end) noexcept:
    """Read the last option. Returns -1 to decline, also if the position is beyond the end."""
    if position == end:
        return score_loops.SUM
    if position + 2 != end or not is_keyword(call.argv[position], b"aggregate"):
        return -1
    if is_keyword(call.argv[position + 1], b"min"):
        return score_loops.MIN
    if is_keyword(call.argv[position + 1], b"max"):
        return score_loops.MAX
    return score_loops.SUM if is_keyword(call.argv[position + 1], b"sum") else -1


cdef void _sort_last_by_size(Source* sources, int last) noexcept:
    cdef Source source = sources[last]
    while last and sources[last - 1].size > source.size:
        sources[last] = sources[last - 1]
        last -= 1
    sources[last] = source


cdef Rows _rows_of(const Combination* request):
    """Return the result, in no order."""
    cdef int index
    if request.algebra == UNION:
        return _united_rows(request, request.count)
    cdef Rows rows = _united_rows(request, 1)
    for index in range(1, request.count):
        _filter_rows(rows, request, request.sources[index])
    return rows


cdef Rows _united_rows(const Combination* request, int count):
    """The union of the first sources."""
    cdef Rows rows = Rows.__new__(Rows)
    cdef dict positions = {}
    cdef Py_ssize_t index, at, done = 0
    cdef Cursor cursor
    cdef Item item
    cdef double score
    for index in range(count):
        cursor = cursor_at(order_of(<SortedSet>request.sources[index].value), 0)
        while cursor.rank < cursor.tree.size:
            read(&cursor, 1, &item)
            member = text_of(&item)
            score = score_loops.number_or_zero(item.key * request.sources[index].weight)
            if index < count - 1:
                at = positions.setdefault(member, rows.size)
            else:  # nothing will look for the members of the last source, which is the largest
                at = positions.get(member, rows.size) if positions else rows.size
            if at == rows.size:
                rows.append(member, score)
            else:
                rows.rows[at].score = score_loops.combined(rows.rows[at].score, score, request.aggregate)
            done += 1
            pace(done)
    return rows


cdef int _filter_rows(Rows rows, const Combination* request, Source source) except -1:
    """Keep the rows that a source has. For a difference, keep those that it lacks."""
    cdef Py_ssize_t at, kept = 0
    cdef Lookup found
    cdef Row row
    for at in range(rows.size):
        row = rows.rows[at]
        sorted_sets.look_up(<SortedSet>source.value, slice_of(<bytes>row.member), &found)
        if found.exists:
            row.score = score_loops.combined(row.score, found.score * source.weight, request.aggregate)
        if found.exists != (request.algebra == DIFFERENCE):
            rows.rows[kept] = row
            kept += 1
        pace(at)
    rows.size = kept


cdef int _count_reads(NativeCall call, const Combination* request) except -1:
    cdef int index
    for index in range(request.count):
        call.look_up(request.first_key + index)
        call.count_read()


cdef Outcome _store_combination(NativeCall call, Algebra algebra, str event) except FAILED:
    cdef Combination request
    cdef Row row
    if not call.look_up_for_change(1) or not _parse_combination(call, algebra, 2, call.argc, &request):
        return DECLINED
    cdef Rows rows = _rows_of(&request)
    for row in rows.rows[:rows.size]:
        if row.score == 0 and signbit(row.score):  # see `sorted_set/negative_zero.py`
            if rows.size <= call.session.encoding_limits.zset_max_listpack_entries:
                return DECLINED
            break
    let_threads_run()  # a transaction may have thousands of commands that are too small for `pace`
    rows.sort()
    cdef SortedSet result = sorted_sets.of_rows(rows)
    _count_reads(call, &request)
    call.look_up(1)
    if rows.size:
        call.add(result)
        call.changed(event, 1)
    elif call.place.entry is not NULL:
        call.remove()
        call.changed("del", 1)
    write_integer(&call.reply, rows.size)
    return DONE


HANDLERS |= {
    "ZDIFF": handler(zdiff),
    "ZDIFFSTORE": handler(zdiffstore),
    "ZINTER": handler(zinter),
    "ZINTERCARD": handler(zintercard),
    "ZINTERSTORE": handler(zinterstore),
    "ZUNION": handler(zunion),
    "ZUNIONSTORE": handler(zunionstore),
}

"""ZUNIONSTORE and ZINTERSTORE of sorted sets. `types/sorted_set_algebra.py` has the rules."""

from libc.math cimport signbit
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.commands.native.scores cimport parse_score
from shoal.node.dataset.native cimport score_loops, sorted_sets
from shoal.node.dataset.native.btree cimport Cursor, cursor_at, pace, read
from shoal.node.dataset.native.btree_items cimport Item, text_of
from shoal.node.dataset.native.sorted_rows cimport Row, Rows
from shoal.node.dataset.native.sorted_sets cimport Lookup, SortedSet, as_sorted_set, order_of
from shoal.node.resp.native.buffer cimport is_keyword, parse_integer, slice_of
from shoal.node.resp.native.writer cimport write_integer

from shoal.node.dataset.structures.long_calls import let_threads_run

cdef enum:
    FIRST_SOURCE_AT = 3
    MAX_SOURCES = 64


cdef struct Source:
    void* value  # a SortedSet, which the keyspace keeps alive
    Py_ssize_t size
    double weight


cdef struct Combination:
    Source[MAX_SOURCES] sources  # the smaller ones first
    int64_t count
    int aggregate


cdef Outcome zunionstore(NativeCall call) except FAILED:
    cdef Combination request
    if not _parse_combination(call, &request):
        return DECLINED
    return _store_rows(call, &request, _united_rows(&request, request.count), "zunionstore")


cdef Outcome zinterstore(NativeCall call) except FAILED:
    cdef Combination request
    cdef Source source
    if not _parse_combination(call, &request):
        return DECLINED
    cdef Rows rows = _united_rows(&request, 1)
    for source in request.sources[1:request.count]:
        _keep_common_rows(rows, source, request.aggregate)
    return _store_rows(call, &request, rows, "zinterstore")


cdef bint _parse_combination(NativeCall call, Combination* request) except -1:
    """Read `destination numkeys key… [WEIGHTS weight…] [AGGREGATE SUM|MIN|MAX]`."""
    if not parse_integer(call.argv[2], &request.count) or not 0 < request.count <= MAX_SOURCES:
        return False
    cdef int index, options_at = FIRST_SOURCE_AT + request.count
    cdef bint has_weights = options_at < call.argc and is_keyword(call.argv[options_at], b"weights")
    cdef double weight = 1
    cdef SortedSet value
    request.aggregate = _parse_aggregate(call, options_at + has_weights * (1 + request.count))
    if request.aggregate < 0 or not call.look_up_for_change(1):
        return False
    for index in range(request.count):
        value = as_sorted_set(call.find_at(FIRST_SOURCE_AT + index))
        if value is None or (has_weights and not parse_score(call.argv[options_at + 1 + index], &weight)):
            return False
        _insert_by_size(request.sources, index, Source(<void*>value, order_of(value).size, weight))
    return True


cdef int _parse_aggregate(NativeCall call, int position) noexcept:
    """Read the rest of the command. Returns -1 to decline, also if the position is beyond its end."""
    if position == call.argc:
        return score_loops.SUM
    if position + 2 != call.argc or not is_keyword(call.argv[position], b"aggregate"):
        return -1
    if is_keyword(call.argv[position + 1], b"min"):
        return score_loops.MIN
    if is_keyword(call.argv[position + 1], b"max"):
        return score_loops.MAX
    return score_loops.SUM if is_keyword(call.argv[position + 1], b"sum") else -1


cdef void _insert_by_size(Source* sources, int count, Source source) noexcept:
    while count and sources[count - 1].size > source.size:
        sources[count] = sources[count - 1]
        count -= 1
    sources[count] = source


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


cdef int _keep_common_rows(Rows rows, Source source, int aggregate) except -1:
    cdef Py_ssize_t at, kept = 0
    cdef Lookup found
    cdef Row row
    for at in range(rows.size):
        row = rows.rows[at]
        sorted_sets.look_up(<SortedSet>source.value, slice_of(<bytes>row.member), &found)
        if found.exists:
            row.score = score_loops.combined(row.score, found.score * source.weight, aggregate)
            rows.rows[kept] = row
            kept += 1
        pace(at)
    rows.size = kept


cdef Outcome _store_rows(NativeCall call, const Combination* request, Rows rows, str event) except FAILED:
    cdef int index
    cdef Row row
    for row in rows.rows[:rows.size]:
        if row.score == 0 and signbit(row.score):  # see `sorted_set/negative_zero.py`
            if rows.size <= call.session.encoding_limits.zset_max_listpack_entries:
                return DECLINED
            break
    let_threads_run()  # a transaction may have thousands of commands that are too small for `pace`
    rows.sort()
    cdef SortedSet result = sorted_sets.of_rows(rows)
    for index in range(request.count):
        call.look_up(FIRST_SOURCE_AT + index)
        call.count_read()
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
    "ZINTERSTORE": handler(zinterstore),
    "ZUNIONSTORE": handler(zunionstore),
}

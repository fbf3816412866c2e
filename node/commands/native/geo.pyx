"""GEOADD, GEOPOS, GEODIST, and searches that store nothing. `algorithms/geo_loops.py` has the formulas."""

from libc.math cimport fabs, rint
from libc.stdint cimport int64_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport qsort

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.scores cimport parse_score
from shoal.node.dataset.native.btree cimport Cursor, Ranks, cursor_at, read, read_at
from shoal.node.dataset.native.btree_items cimport Item
from shoal.node.dataset.native.geo_loops cimport Shape, cell_at, distance, latitude_of, longitude_of
from shoal.node.dataset.native.sorted_sets cimport Lookup, ScoreBound, SortedSet
from shoal.node.resp.native.buffer cimport Buffer, Slice, append, is_keyword, literal, parse_integer, release
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer, write_integer

from shoal.node.dataset.algorithms import geohash

cdef int STEP_MAX = geohash.STEP_MAX
cdef double LATITUDE_LIMIT = geohash.LATITUDE_LIMIT, LONGITUDE_LIMIT = geohash.LONGITUDE_LIMIT
cdef double MAX_LENGTH = 1e9, MAX_SCORE = 2.0**53

cdef enum:
    MAX_NUMBER_BYTES = 40
    MAX_CANDIDATES = 16 * MAX_ELEMENTS


cdef struct Point:
    double longitude, latitude


cdef inline SortedSet _as_sorted_set(found):
    """Return None if the handler must decline, as for a missing key."""
    return <SortedSet>found if type(found) is SortedSet else None


cdef bint _parse_point(const Slice* words, Point* point) except -1:
    if not (parse_score(words[0], &point.longitude) and parse_score(words[1], &point.latitude)):
        return False
    return fabs(point.longitude) <= LONGITUDE_LIMIT and fabs(point.latitude) <= LATITUDE_LIMIT


cdef double _parse_unit(Slice word) noexcept:
    """In meters. Returns 0 for an unknown unit."""
    if is_keyword(word, b"m") or is_keyword(word, b"km"):
        return 1 if word.size == 1 else 1000
    return 0.3048 if is_keyword(word, b"ft") else 1609.34 if is_keyword(word, b"mi") else 0


cdef inline Point _point_of(double score) noexcept:
    return Point(longitude_of(<uint64_t>score), latitude_of(<uint64_t>score))


cdef bint _find_point(SortedSet value, Slice member, Point* point) except -1:
    cdef Lookup found
    value.look_up(member, &found)
    if not found.exists or not 0 <= found.score < MAX_SCORE:
        return False
    point[0] = _point_of(found.score)
    return True


cdef int _write_distance(Buffer* out, double length) except -1:
    cdef char[MAX_NUMBER_BYTES] space
    cdef long long scaled = <long long>rint(length * 10_000)
    cdef int size = snprintf(space, MAX_NUMBER_BYTES, b"%lld.%04lld", scaled // 10_000, scaled % 10_000)
    return write_bulk(out, Slice(<char*>space, size))


cdef int _write_point(NativeCall call, Point point) except -1:
    write_array(&call.reply, 2)
    _write_degrees(call, point.longitude)
    _write_degrees(call, point.latitude)


cdef int _write_degrees(NativeCall call, double degrees) except -1:
    cdef char[MAX_NUMBER_BYTES] space
    cdef Slice text = Slice(<char*>space, snprintf(space, MAX_NUMBER_BYTES, b"%.17f", degrees))
    while space[text.size - 1] == c'0':
        text.size -= 1
    text.size -= space[text.size - 1] == c'.'
    if call.resp != 3:
        return write_bulk(&call.reply, text)
    append(&call.reply, literal(b","))
    append(&call.reply, text)
    return append(&call.reply, literal(b"\r\n"))


# --- single members --------------------------------------------------------------------------------------


cdef Outcome geoadd(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find_for_change())
    cdef int position, added = 0
    cdef int64_t score
    cdef Lookup member
    cdef Point point
    if value is None or (call.argc - 2) % 3 or call.argc > MAX_ELEMENTS:
        return DECLINED
    for position in range(2, call.argc, 3):
        if not _parse_point(call.argv + position, &point):
            return DECLINED
    write_array(&call.propagated, 2 + (call.argc - 2) // 3 * 2)
    write_bulk(&call.propagated, literal(b"ZADD"))
    write_bulk(&call.propagated, call.argv[1])
    call.touch()
    for position in range(2, call.argc, 3):
        _parse_point(call.argv + position, &point)
        score = cell_at(point.longitude, point.latitude, STEP_MAX, LATITUDE_LIMIT)
        write_bulk_integer(&call.propagated, score)
        write_bulk(&call.propagated, call.argv[position + 2])
        value.look_up(call.argv[position + 2], &member)
        if not member.exists or member.score != <double>score:
            value.store(&member, score)
            added += not member.exists
            call.changes += 1
    write_integer(&call.reply, added)
    return DONE


cdef Outcome geopos(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    cdef Point point
    cdef int position
    if value is None or call.argc > MAX_ELEMENTS:
        return DECLINED
    write_array(&call.reply, call.argc - 2)
    for position in range(2, call.argc):
        if not _find_point(value, call.argv[position], &point):
            return DECLINED
        _write_point(call, point)
    call.count_read()
    return DONE


cdef Outcome geodist(NativeCall call) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    cdef double unit = _parse_unit(call.argv[4]) if call.argc == 5 else call.argc == 4
    cdef Point one, other
    if value is None or not unit:
        return DECLINED
    if not (_find_point(value, call.argv[2], &one) and _find_point(value, call.argv[3], &other)):
        return DECLINED
    cdef double meters = distance(one.longitude, one.latitude, other.longitude, other.latitude)
    _write_distance(&call.reply, meters / unit)
    call.count_read()
    return DONE


# --- searches --------------------------------------------------------------------------------------------


cdef struct Search:
    Point center
    double across, up, unit  # in meters
    bint is_box, with_distance, with_score, with_point
    int direction  # of the order: 1, -1, or 0 for none
    int64_t count  # 0 for all


cdef struct Match:
    double meters, sort_key
    Py_ssize_t number, rank


cdef Outcome geosearch(NativeCall call) except FAILED:
    """The center must come first, and the shape second."""
    cdef bint is_member = is_keyword(call.argv[2], b"frommember")
    cdef int shape_at = 4 if is_member else 5
    cdef bint is_box = is_keyword(call.argv[shape_at], b"bybox")
    if not (is_member or is_keyword(call.argv[2], b"fromlonlat")):
        return DECLINED
    if not (is_box or is_keyword(call.argv[shape_at], b"byradius")):
        return DECLINED
    return _search(call, 3, is_member, shape_at + 1, is_box)


cdef Outcome georadius(NativeCall call) except FAILED:
    return _search(call, 2, False, 4, False)


cdef Outcome georadiusbymember(NativeCall call) except FAILED:
    return _search(call, 2, True, 3, False)


cdef Outcome _search(NativeCall call, int center_at, bint is_member, int size_at, bint is_box) except FAILED:
    cdef SortedSet value = _as_sorted_set(call.find())
    cdef Search search = Search(Point(0, 0), 0, 0, 0, is_box, False, False, False, 0, 0)
    cdef Buffer matches = Buffer(NULL, 0, 0)
    if value is None or not _parse_size(call, size_at, &search):
        return DECLINED
    if not _parse_options(call, size_at + 2 + is_box, &search):
        return DECLINED
    if is_member and not _find_point(value, call.argv[center_at], &search.center):
        return DECLINED
    if not is_member and not _parse_point(call.argv + center_at, &search.center):
        return DECLINED
    try:
        if not _collect(value, &search, &matches):
            return DECLINED
        if not _write_matches(call, value, &search, <Match*>matches.data, matches.size // sizeof(Match)):
            return DECLINED
    finally:
        release(&matches)
    call.count_read()
    return DONE


cdef bint _parse_size(NativeCall call, int position, Search* search) except -1:
    """Read `radius unit` or `width height unit`."""
    cdef double width = 0, height = 0
    cdef int unit_at = position + 1 + search.is_box
    if unit_at >= call.argc or not parse_score(call.argv[position], &width):
        return False
    if not parse_score(call.argv[unit_at - 1], &height):
        return False
    search.unit = _parse_unit(call.argv[unit_at])
    search.across = width * search.unit / (1 + search.is_box)
    search.up = height * search.unit / (1 + search.is_box)
    return search.unit and 0 < width <= MAX_LENGTH and 0 < height <= MAX_LENGTH


cdef bint _parse_options(NativeCall call, int position, Search* search) noexcept:
    cdef Slice word
    while position < call.argc:
        word = call.argv[position]
        position += 1
        if is_keyword(word, b"asc") or is_keyword(word, b"desc"):
            search.direction = 1 if word.size == 3 else -1
        elif is_keyword(word, b"withdist"):
            search.with_distance = True
        elif is_keyword(word, b"withhash"):
            search.with_score = True
        elif is_keyword(word, b"withcoord"):
            search.with_point = True
        elif is_keyword(word, b"count") and position < call.argc:
            if not parse_integer(call.argv[position], &search.count) or search.count <= 0:
                return False
            position += 1
        else:
            return False
    search.direction = search.direction or search.count > 0
    return True


cdef bint _collect(SortedSet value, const Search* search, Buffer* matches) except -1:
    """Append a `Match` for each member inside the shape. Returns False if there are too many to test."""
    cdef Point center = search.center
    cdef Shape shape = Shape(center.longitude, center.latitude, search.across, search.up, search.is_box)
    cdef Py_ssize_t rank, candidates = 0
    cdef Match match = Match(0, 0, 0, 0)
    cdef Cursor cursor
    cdef Ranks ranks
    cdef Point point
    cdef Item item
    for first, stop in shape.score_ranges():
        ranks = value.ranks_within(ScoreBound(first, False), ScoreBound(stop, True))
        cursor, candidates = cursor_at(&value.ordered, ranks.first), candidates + ranks.count
        if candidates > MAX_CANDIDATES:
            return False
        for rank in range(ranks.first, ranks.first + ranks.count):
            read(&cursor, 1, &item)
            point = _point_of(item.key)
            match.meters = shape.distance_inside(point.longitude, point.latitude)
            if match.meters >= 0:
                match = Match(match.meters, match.meters * search.direction, match.number + 1, rank)
                append(matches, Slice(<const char*>&match, sizeof(Match)))
    return True


cdef int _compare(const void* first, const void* second) noexcept nogil:
    """Matches at the same distance keep their order."""
    cdef const Match* one = <const Match*>first
    cdef const Match* other = <const Match*>second
    if one.sort_key != other.sort_key:
        return -1 if one.sort_key < other.sort_key else 1
    return -1 if one.number < other.number else 1


cdef bint _write_matches(
    NativeCall call, SortedSet value, const Search* search, Match* matches, Py_ssize_t count
) except -1:
    cdef Py_ssize_t index, limit = call.reply.size + MAX_REPLY_BYTES
    cdef int parts = search.with_distance + search.with_score + search.with_point
    cdef Item item
    if search.direction and count:
        qsort(matches, count, sizeof(Match), _compare)
    count = min(count, search.count or count)
    write_array(&call.reply, count)
    for index in range(count):
        read_at(&value.ordered, matches[index].rank, &item)
        if call.reply.size + item.text.size > limit:
            return False
        if parts:
            write_array(&call.reply, 1 + parts)
        write_bulk(&call.reply, item.text)
        if search.with_distance:
            _write_distance(&call.reply, matches[index].meters / search.unit)
        if search.with_score:
            write_integer(&call.reply, <int64_t>item.key)
        if search.with_point:
            _write_point(call, _point_of(item.key))
    return True


HANDLERS = {
    "GEOADD": handler(geoadd),
    "GEODIST": handler(geodist),
    "GEOPOS": handler(geopos),
    "GEORADIUS": handler(georadius),
    "GEORADIUS_RO": handler(georadius),
    "GEORADIUSBYMEMBER": handler(georadiusbymember),
    "GEORADIUSBYMEMBER_RO": handler(georadiusbymember),
    "GEOSEARCH": handler(geosearch),
}

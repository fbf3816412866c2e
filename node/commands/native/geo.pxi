"""The GEO commands. `algorithms/geo_loops.py` has the formulas."""

from libc.math cimport fabs, rint
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memset

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, NativeCall, Outcome, handler
)
from shoal.node.commands.native.score_updates cimport (
    CH, NX, XX, is_allowed, is_change, parse_add_options
)
from shoal.node.commands.native.scores cimport parse_score
from shoal.node.dataset.native cimport sorted_sets
from shoal.node.dataset.native.btree cimport Cursor, bisect, pace, read, read_at
from shoal.node.dataset.native.btree_items cimport Item, text_of
from shoal.node.dataset.native.geo_loops cimport (
    Shape, cell_at, distance, latitude_of, longitude_of, standard_text
)
from shoal.node.dataset.native.sorted_sets cimport Lookup, SortedSet, as_sorted_set, order_of
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, format_integer, is_keyword, literal, parse_integer, release, slice_of
)
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_bulk_integer, write_integer, write_null, write_null_array
)

from shoal.node.dataset.algorithms import geohash

cdef int STEP_MAX = geohash.STEP_MAX
cdef double LATITUDE_LIMIT = geohash.LATITUDE_LIMIT, LONGITUDE_LIMIT = geohash.LONGITUDE_LIMIT
cdef double MAX_LENGTH = 1e9, MAX_SCORE = 2.0**53

cdef enum:
    MAX_NUMBER_BYTES = 48
    FRACTION_BITS = 56  # the center of a cell has no more


cdef struct Point:
    double longitude, latitude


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


cdef enum Presence:
    ERROR = -1
    ABSENT
    PRESENT
    NO_PLACE  # its score is not a geohash


cdef Presence _find_point(SortedSet value, Slice member, Point* point) except ERROR:
    cdef Lookup found
    sorted_sets.look_up(value, member, &found)
    if not found.exists:
        return ABSENT
    if not 0 <= found.score < MAX_SCORE:
        return NO_PLACE
    point[0] = _point_of(found.score)
    return PRESENT


cdef Slice _decimal_text(char* space, int64_t whole, int64_t decimals, int64_t scale) noexcept:
    """`decimals` is below `scale`, a power of ten. Adding them keeps the leading zeros."""
    cdef Py_ssize_t point = format_integer(space, whole).size
    cdef Py_ssize_t size = point + format_integer(space + point, scale + decimals).size
    space[point] = c'.'
    return Slice(space, size)


cdef int _write_distance(Buffer* out, double length) except -1:
    cdef char[MAX_NUMBER_BYTES] space
    cdef int64_t scaled = <int64_t>rint(length * 10_000)
    return write_bulk(out, _decimal_text(space, scaled // 10_000, scaled % 10_000, 10_000))


cdef int _write_point(NativeCall call, Point point) except -1:
    write_array(&call.reply, 2)
    _write_degrees(call, point.longitude)
    _write_degrees(call, point.latitude)


cdef int _write_degrees(NativeCall call, double degrees) except -1:
    """Like `%.17f`, which takes five times as long."""
    cdef char[MAX_NUMBER_BYTES] space
    cdef uint64_t one = 1ULL << FRACTION_BITS, fixed = <uint64_t>(fabs(degrees) * one), rest = fixed % one
    cdef int64_t decimals = 0, scale = 1
    cdef int _, is_negative = degrees < 0
    for _ in range(17):
        decimals = 10 * decimals + 10 * rest // one
        rest = 10 * rest % one
        scale *= 10
    decimals += rest + decimals % 2 > one // 2  # never reaches `scale`, because the fraction has too few bits
    space[0] = c'-'
    cdef Slice text = _decimal_text(space + is_negative, fixed // one, decimals, scale)
    text = Slice(<char*>space, is_negative + text.size)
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
    found = call.find_for_change()
    cdef SortedSet value = SortedSet.__new__(SortedSet) if found is None else as_sorted_set(found)
    cdef int position, added = 0, stored = 0, options = 0
    cdef int first = parse_add_options(call, &options), words = call.argc - first
    cdef int64_t score
    cdef Lookup member
    cdef Point point
    if value is None or options & ~(NX | XX | CH) or not 0 < words <= MAX_ELEMENTS or words % 3:
        return DECLINED
    for position in range(first, call.argc, 3):
        if not _parse_point(call.argv + position, &point):
            return DECLINED
    if call.is_propagating:
        write_array(&call.propagated, first + words // 3 * 2)
        write_bulk(&call.propagated, literal(b"ZADD"))
        for position in range(1, first):
            write_bulk(&call.propagated, call.argv[position])
    call.touch()
    for position in range(first, call.argc, 3):
        _parse_point(call.argv + position, &point)
        score = cell_at(point.longitude, point.latitude, STEP_MAX, LATITUDE_LIMIT)
        if call.is_propagating:
            write_bulk_integer(&call.propagated, score)
            write_bulk(&call.propagated, call.argv[position + 2])
        sorted_sets.look_up(value, call.argv[position + 2], &member)
        if is_allowed(options, &member, score) and is_change(&member, score):
            sorted_sets.store(value, &member, score)
            added += not member.exists
            stored += 1
    if found is None and added:
        call.add(value)
    call.changed("zadd", stored)
    write_integer(&call.reply, stored if options & CH else added)
    return DONE


cdef Outcome geopos(NativeCall call) except FAILED:
    return _list_points(call, as_text=False)


cdef Outcome geohash_(NativeCall call) except FAILED:
    return _list_points(call, as_text=True)


cdef Outcome _list_points(NativeCall call, bint as_text) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find())
    cdef Point point
    cdef int position
    if value is None or call.argc > MAX_ELEMENTS:
        return DECLINED
    write_array(&call.reply, call.argc - 2)
    for position in range(2, call.argc):
        presence = _find_point(value, call.argv[position], &point)
        if presence == NO_PLACE:
            return DECLINED
        if presence == ABSENT:
            (write_null if as_text else write_null_array)(&call.reply, call.resp)
        elif as_text:
            text = standard_text(point.longitude, point.latitude)
            write_bulk(&call.reply, slice_of(text))
        else:
            _write_point(call, point)
    call.count_read()
    return DONE


cdef Outcome geodist(NativeCall call) except FAILED:
    cdef SortedSet value = as_sorted_set(call.find())
    cdef double meters, unit = _parse_unit(call.argv[4]) if call.argc == 5 else call.argc == 4
    cdef Point one, other
    if value is None or not unit:
        return DECLINED
    first = _find_point(value, call.argv[2], &one)
    second = _find_point(value, call.argv[3], &other)
    if first == ABSENT or second == ABSENT:
        write_null(&call.reply, call.resp)
    elif first == second == PRESENT:
        meters = distance(one.longitude, one.latitude, other.longitude, other.latitude)
        _write_distance(&call.reply, meters / unit)
    else:
        return DECLINED
    call.count_read()
    return DONE


# --- searches --------------------------------------------------------------------------------------------


cdef struct Search:
    Point center
    double across, up, unit  # in meters
    bint is_box, takes_any, with_distance, with_score, with_point, stores_distance
    int direction  # of the order: 1, -1, or 0 for none
    int64_t count  # 0 for all


cdef struct Layout:
    # The positions of a search's arguments. Those that options give are 0 until they are found.
    int key_at, center_at, size_at, options_at, destination_at
    bint is_member, may_store


cdef struct Match:
    double meters, sort_key
    Py_ssize_t number, rank


cdef Outcome geosearch(NativeCall call) except FAILED:
    return _search(call, Layout(1, 0, 0, 2, 0, is_member=False, may_store=False))


cdef Outcome geosearchstore(NativeCall call) except FAILED:
    return _search(call, Layout(2, 0, 0, 3, 1, is_member=False, may_store=False))


cdef Outcome georadius(NativeCall call) except FAILED:
    return _search(call, Layout(1, 2, 4, 6, 0, is_member=False, may_store=True))


cdef Outcome georadius_ro(NativeCall call) except FAILED:
    return _search(call, Layout(1, 2, 4, 6, 0, is_member=False, may_store=False))


cdef Outcome georadiusbymember(NativeCall call) except FAILED:
    return _search(call, Layout(1, 2, 3, 5, 0, is_member=True, may_store=True))


cdef Outcome georadiusbymember_ro(NativeCall call) except FAILED:
    return _search(call, Layout(1, 2, 3, 5, 0, is_member=True, may_store=False))


cdef Outcome _search(NativeCall call, Layout layout) except FAILED:
    cdef Search search
    memset(&search, 0, sizeof(search))
    cdef Buffer matches = Buffer(NULL, 0, 0)
    if not (_parse_search_options(call, &layout, &search) and _parse_size(call, layout.size_at, &search)):
        return DECLINED
    if layout.destination_at and (_part_count(&search) or not call.look_up_for_change(layout.destination_at)):
        return DECLINED
    cdef SortedSet value = as_sorted_set(call.find_at(layout.key_at))
    if value is None:
        return DECLINED
    if layout.is_member and _find_point(value, call.argv[layout.center_at], &search.center) != PRESENT:
        return DECLINED
    if not layout.is_member and not _parse_point(call.argv + layout.center_at, &search.center):
        return DECLINED
    try:
        _collect(value, &search, &matches)
        count = _choose(&search, <Match*>matches.data, matches.size // sizeof(Match))
        if layout.destination_at:
            return _store_matches(call, &layout, _as_result(value, &search, <Match*>matches.data, count))
        _write_matches(call, value, &search, <Match*>matches.data, count)
    finally:
        release(&matches)
    call.count_read()
    return DONE


cdef bint _parse_size(NativeCall call, int position, Search* search) except -1:
    """Read `radius unit` or `width height unit`."""
    cdef double width = 0, height = 0
    cdef int unit_at = position + 1 + search.is_box
    if not parse_score(call.argv[position], &width):
        return False
    if not parse_score(call.argv[unit_at - 1], &height):
        return False
    search.unit = _parse_unit(call.argv[unit_at])
    search.across = width * search.unit / (1 + search.is_box)
    search.up = height * search.unit / (1 + search.is_box)
    return search.unit and 0 < width <= MAX_LENGTH and 0 < height <= MAX_LENGTH


cdef bint _parse_search_options(NativeCall call, Layout* layout, Search* search) noexcept:
    cdef int position = layout.options_at
    cdef Slice word
    while position < call.argc:
        word = call.argv[position]
        position += 1
        if not layout.center_at and (is_keyword(word, b"frommember") or is_keyword(word, b"fromlonlat")):
            layout.center_at = position
            layout.is_member = is_keyword(word, b"frommember")
            position += 2 - layout.is_member
        elif not layout.size_at and (is_keyword(word, b"byradius") or is_keyword(word, b"bybox")):
            layout.size_at = position
            search.is_box = is_keyword(word, b"bybox")
            position += 2 + search.is_box
        elif is_keyword(word, b"storedist") and layout.destination_at == 1:
            search.stores_distance = True
        elif layout.may_store and (is_keyword(word, b"store") or is_keyword(word, b"storedist")):
            layout.destination_at = position
            search.stores_distance = is_keyword(word, b"storedist")
            position += 1
        elif is_keyword(word, b"any"):
            search.takes_any = True
        elif is_keyword(word, b"asc") or is_keyword(word, b"desc"):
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
    if search.count and not (search.direction or search.takes_any):
        search.direction = 1
    if search.takes_any and not search.count:
        return False
    return position == call.argc and layout.center_at and layout.size_at


cdef int _collect(SortedSet value, const Search* search, Buffer* matches) except -1:
    """Append a `Match` for each member inside the shape."""
    cdef Point center = search.center
    cdef Shape shape = Shape(center.longitude, center.latitude, search.across, search.up, search.is_box)
    cdef Py_ssize_t rank
    cdef Match match = Match(0, 0, 0, 0)
    cdef Cursor cursor
    cdef double first, stop
    cdef Point point
    cdef Item item
    for first, stop in shape.score_ranges():
        cursor = bisect(order_of(value), &first, NULL, False)
        for rank in range(cursor.rank, order_of(value).size):
            pace(rank)
            read(&cursor, 1, &item)
            if item.key >= stop:
                break
            point = _point_of(item.key)
            match.meters = shape.distance_inside(point.longitude, point.latitude)
            if match.meters >= 0:
                match = Match(match.meters, match.meters * search.direction, match.number + 1, rank)
                append(matches, Slice(<const char*>&match, sizeof(Match)))
                if search.takes_any and match.number == search.count:
                    return 0


cdef int _compare(const void* first, const void* second) noexcept nogil:
    """Matches at the same distance keep their order."""
    cdef const Match* one = <const Match*>first
    cdef const Match* other = <const Match*>second
    if one.sort_key != other.sort_key:
        return -1 if one.sort_key < other.sort_key else 1
    return -1 if one.number < other.number else 1


cdef Py_ssize_t _choose(const Search* search, Match* matches, Py_ssize_t count) noexcept:
    """Sort the matches, and return how many of them are wanted."""
    if search.direction and count > MAX_ELEMENTS:
        with nogil:  # lets other threads run
            qsort(matches, count, sizeof(Match), _compare)
    elif search.direction and count:
        qsort(matches, count, sizeof(Match), _compare)
    return min(count, search.count or count)


cdef inline int _part_count(const Search* search) noexcept:
    return search.with_distance + search.with_score + search.with_point


cdef SortedSet _as_result(SortedSet value, const Search* search, const Match* matches, Py_ssize_t count):
    cdef dict scores = {}
    cdef Py_ssize_t index
    cdef Item item
    for index in range(count):
        pace(index)
        read_at(order_of(value), matches[index].rank, &item)
        scores[text_of(&item)] = matches[index].meters / search.unit if search.stores_distance else item.key
    return SortedSet.of(scores)


cdef Outcome _store_matches(NativeCall call, const Layout* layout, SortedSet result) except FAILED:
    call.count_read()
    call.look_up(layout.destination_at)
    if order_of(result).size:
        call.add(result)
        call.changed("georadiusstore" if layout.may_store else "geosearchstore", order_of(result).size)
    elif call.place.entry is not NULL:
        call.remove()
        call.changed("del", 1)
    write_integer(&call.reply, order_of(result).size)
    return DONE


cdef int _write_matches(
    NativeCall call, SortedSet value, const Search* search, Match* matches, Py_ssize_t count
) except -1:
    cdef Py_ssize_t index
    cdef int parts = _part_count(search)
    cdef Item item
    write_array(&call.reply, count)
    for index in range(count):
        pace(index)
        read_at(order_of(value), matches[index].rank, &item)
        if parts:
            write_array(&call.reply, 1 + parts)
        write_bulk(&call.reply, item.text)
        if search.with_distance:
            _write_distance(&call.reply, matches[index].meters / search.unit)
        if search.with_score:
            write_integer(&call.reply, <int64_t>item.key)
        if search.with_point:
            _write_point(call, _point_of(item.key))


HANDLERS |= {
    "GEOADD": handler(geoadd),
    "GEODIST": handler(geodist),
    "GEOHASH": handler(geohash_),
    "GEOPOS": handler(geopos),
    "GEORADIUS": handler(georadius),
    "GEORADIUS_RO": handler(georadius_ro),
    "GEORADIUSBYMEMBER": handler(georadiusbymember),
    "GEORADIUSBYMEMBER_RO": handler(georadiusbymember_ro),
    "GEOSEARCH": handler(geosearch),
    "GEOSEARCHSTORE": handler(geosearchstore),
}

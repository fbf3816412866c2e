"""The common commands on sets."""

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.removal cimport finish_removal
from shoal.node.commands.native.tables cimport (
    Listing, count_keys, finish_read, finish_write, has_key, list_all, list_key
)
from shoal.node.dataset.native cimport table
from shoal.node.dataset.native.table_layout cimport Digits, TableData, Text, borrow, no_text
from shoal.node.dataset.native.table_values cimport SetValue
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, contents, is_keyword, literal, parse_integer, release
)
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer, write_null, write_set

from shoal.node.dataset.structures.long_calls import let_threads_run

cdef enum:
    MAX_POPPED = 1024  # Python propagates more in several commands
    MAX_SETS = 32
    LOOKUPS_PER_STEP = 16 * MAX_ELEMENTS  # other threads run between steps


cdef inline TableData* _members_in(found) noexcept:
    """Return the table in a result of `find`, or NULL to decline. The keyspace keeps it alive."""
    if found is None:
        return &EMPTY
    return &(<SetValue>found).data if type(found) is SetValue else NULL


cdef Outcome sadd(NativeCall call) except FAILED:
    cdef int index, added = 0
    found = call.find_for_change()
    if _members_in(found) is NULL or call.argc > MAX_ELEMENTS:
        return DECLINED
    cdef SetValue value = SetValue.__new__(SetValue) if found is None else <SetValue>found
    for index in range(2, call.argc):
        added += table.put(&value.data, borrow(call.argv[index]), no_text(), 0)
    write_integer(&call.reply, added)
    return finish_write(call, "sadd", found, value, added)


cdef Outcome smove(NativeCall call) except FAILED:
    """Adds before it removes, so that a failed allocation loses nothing."""
    found = call.find_for_change_at(2)
    taken_from = call.find_for_change()
    cdef TableData* source = _members_in(taken_from)
    cdef Slice member = call.argv[3]
    if source is NULL or _members_in(found) is NULL or (found is taken_from and found is not None):
        return DECLINED
    cdef SetValue destination = SetValue.__new__(SetValue) if found is None else <SetValue>found
    cdef int added = 0
    if table.contains(source, member):
        added = table.put(&destination.data, borrow(member), no_text(), 0)
    cdef int removed = table.discard(source, member)
    finish_removal(call, "srem", removed, table.size(source))
    call.recount()
    call.look_up(2)
    write_integer(&call.reply, removed)
    return DONE if found is None and not added else finish_write(call, "sadd", found, destination, added)


cdef Outcome spop(NativeCall call) except FAILED:
    """Even very long members are sent from here. Declining after a draw would make them less likely."""
    cdef TableData* members = _members_in(call.find_for_change())
    cdef int64_t _, count = 1
    cdef Digits digits
    cdef Slice member
    if members is NULL or call.argc > 3:
        return DECLINED
    if call.argc == 3:
        if not parse_integer(call.argv[2], &count) or not 0 <= min(count, table.size(members)) <= MAX_POPPED:
            return DECLINED
        if count >= table.size(members):
            return _pop_all(call, members)
        write_set(&call.reply, count, call.resp)
    elif not table.size(members):
        write_null(&call.reply, call.resp)
        return DONE
    _propagate(call, b"SREM", count)
    for _ in range(count):
        member = table.random_key(members, call.session.rng.random(), &digits).slice
        write_bulk(&call.reply, member)
        if call.is_propagating:
            write_bulk(&call.propagated, member)
        table.discard(members, member)
    return finish_removal(call, "spop", count, table.size(members))


cdef Outcome _pop_all(NativeCall call, TableData* members) except FAILED:
    cdef Listing listing = Listing(&call.reply, MAX_REPLY_BYTES)
    cdef Py_ssize_t size = table.size(members)
    write_set(&call.reply, size, call.resp)
    table.scan(members, 0, size + 1, list_key, &listing)
    _propagate(call, b"DEL", 0)
    return DECLINED if listing.room < 0 else finish_removal(call, "spop", size, 0)


cdef int _propagate(NativeCall call, const char* name, Py_ssize_t members) except -1:
    """Begin a command on the key. The caller writes the members."""
    if call.is_propagating:
        write_array(&call.propagated, 2 + members)
        write_bulk(&call.propagated, literal(name))
        write_bulk(&call.propagated, call.argv[1])


cdef Outcome srandmember(NativeCall call) except FAILED:
    cdef TableData* members = _members_in(call.find())
    cdef Digits digits
    if members is NULL or call.argc > 2:
        return DECLINED
    if table.size(members):
        write_bulk(&call.reply, table.random_key(members, call.session.rng.random(), &digits).slice)
    else:
        write_null(&call.reply, call.resp)
    return finish_read(call)


cdef Outcome smembers(NativeCall call) except FAILED:
    cdef TableData* members = _members_in(call.find())
    if members is NULL:
        return DECLINED
    write_set(&call.reply, table.size(members), call.resp)
    return list_all(call, members, list_key)


cdef Outcome srem(NativeCall call) except FAILED:
    cdef int index, removed = 0
    cdef TableData* members = _members_in(call.find_for_change())
    if members is NULL or call.argc > MAX_ELEMENTS:
        return DECLINED
    for index in range(2, call.argc):
        removed += table.discard(members, call.argv[index])
    write_integer(&call.reply, removed)
    return finish_removal(call, "srem", removed, table.size(members))


cdef Outcome sismember(NativeCall call) except FAILED:
    return has_key(call, _members_in(call.find()))


cdef Outcome smismember(NativeCall call) except FAILED:
    cdef TableData* members = _members_in(call.find())
    cdef int index
    if members is NULL or call.argc > MAX_ELEMENTS:
        return DECLINED
    write_array(&call.reply, call.argc - 2)
    for index in range(2, call.argc):
        write_integer(&call.reply, table.contains(members, call.argv[index]))
    return finish_read(call)


cdef Outcome scard(NativeCall call) except FAILED:
    return count_keys(call, _members_in(call.find()))


# --- intersections -----------------------------------------------------------------------------------


cdef struct Intersection:
    TableData* sets[MAX_SETS]  # the smallest comes first
    int set_count
    int64_t found, limit
    Buffer* members  # as bulk strings, or NULL if they are only counted


cdef Outcome sinter(NativeCall call) except FAILED:
    cdef Buffer members = Buffer(NULL, 0, 0)
    cdef Intersection common
    common.limit = 0
    common.members = &members
    try:
        if not _intersect(call, 1, call.argc - 1, &common):
            return DECLINED
        write_set(&call.reply, common.found, call.resp)
        if members.size:
            append(&call.reply, contents(&members))
    finally:
        release(&members)
    return DONE


cdef Outcome sintercard(NativeCall call) except FAILED:
    cdef Intersection common
    cdef int64_t count = 0
    common.limit = 0
    common.members = NULL
    if not (parse_integer(call.argv[1], &count) and 0 < count <= call.argc - 2):
        return DECLINED
    if call.argc > count + 2:
        if call.argc != count + 4 or not is_keyword(call.argv[count + 2], b"limit"):
            return DECLINED
        if not parse_integer(call.argv[count + 3], &common.limit) or common.limit < 0:
            return DECLINED
    if not _intersect(call, 2, count, &common):
        return DECLINED
    write_integer(&call.reply, common.found)
    return DONE


cdef bint _intersect(NativeCall call, int first, int count, Intersection* common) except -1:
    """Visit the members that the keys from `first` on share. If the result is False, decline."""
    cdef TableData** sets = common.sets
    cdef int index
    if count > MAX_SETS:
        return False
    for index in range(count):
        sets[index] = _members_in(call.find_at(first + index))
        if sets[index] is NULL:
            return False
        if table.size(sets[index]) < table.size(sets[0]):
            sets[0], sets[index] = sets[index], sets[0]
    cdef int64_t cursor = 0, size = table.size(sets[0]), max_batch = LOOKUPS_PER_STEP // count
    common.set_count = count
    common.found = 0
    common.limit = min(common.limit or size, size)
    cdef int64_t batch = 4 * common.limit
    while common.found < common.limit:  # the batches grow, because a limit may be reached early
        batch = min(batch, max_batch)
        cursor = table.scan(sets[0], cursor, batch, _visit_if_common, common)
        if not cursor:
            break
        batch *= 2
        let_threads_run()
    for index in range(count):
        call.look_up(first + index)
        call.count_read()
    return True


cdef int _visit_if_common(Text member, Text value, void* context) except -1:
    cdef Intersection* common = <Intersection*>context
    cdef int index
    if common.found == common.limit:
        return 0
    for index in range(1, common.set_count):
        if not table.contains(common.sets[index], member.slice):
            return 0
    common.found += 1
    return 0 if common.members is NULL else write_bulk(common.members, member.slice)


HANDLERS |= {
    "SADD": handler(sadd),
    "SCARD": handler(scard),
    "SINTER": handler(sinter),
    "SINTERCARD": handler(sintercard),
    "SISMEMBER": handler(sismember),
    "SMEMBERS": handler(smembers),
    "SMISMEMBER": handler(smismember),
    "SMOVE": handler(smove),
    "SPOP": handler(spop),
    "SRANDMEMBER": handler(srandmember),
    "SREM": handler(srem),
}

# What the commands on hashes share. A hash with an expired field is left to Python.

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport MAX_REPLY_BYTES, NativeCall
from shoal.node.commands.native.tables cimport Listing, list_string
from shoal.node.dataset.native cimport expiry_table, table
from shoal.node.dataset.native.expiry_table cimport NO_TIME, ExpiryTable
from shoal.node.dataset.native.table_layout cimport Digits, TableData, Text
from shoal.node.dataset.native.table_values cimport ExpiringHash, HashValue
from shoal.node.resp.native.buffer cimport Slice, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_null


cdef inline TableData* fields_in(NativeCall call, found, TableData* if_missing) except? NULL:
    """Return the table in a result of `find`, or NULL to decline. The keyspace keeps it alive."""
    if found is None:
        return if_missing
    if type(found) is ExpiringHash:
        if not call.ignores_expiry and 0 <= expiry_table.earliest(expiries_of(found)) <= call.now_ms:
            return NULL
    elif type(found) is not HashValue:
        return NULL
    return &(<HashValue>found).data


cdef inline bint write_values(NativeCall call, TableData* fields, int first) except -1:
    """Write an array of the values of the fields from a position on. If the result is False, decline."""
    cdef Listing listing = Listing(&call.reply, MAX_REPLY_BYTES)
    cdef Text content
    cdef Digits digits
    cdef int position
    write_array(&call.reply, call.argc - first)
    for position in range(first, call.argc):
        if table.find(fields, call.argv[position], &content, &digits):
            list_string(&listing, content.slice)
        else:
            write_null(&call.reply, call.resp)
    return listing.room >= 0


cdef inline ExpiryTable* expiries_of(found) noexcept:
    """`found` must be a hash."""
    return &(<HashValue>found).times


cdef inline bint has_expiries(found) noexcept:
    return type(found) is ExpiringHash and expiry_table.size(expiries_of(found)) > 0


cdef inline object expiry_of(found, Slice field):
    """In Unix milliseconds, or None."""
    cdef int64_t at_ms = expiry_table.find(expiries_of(found), field) if has_expiries(found) else NO_TIME
    return None if at_ms == NO_TIME else at_ms


cdef inline bint remove_expiry(found, Slice field) except -1:
    return type(found) is ExpiringHash and expiry_table.discard(expiries_of(found), field)


cdef inline int skip_expiry_index(NativeCall call, found) except -1:
    """Call this after a change. `Indexes` keeps `ignored_events` only while no other index has hashes."""
    if has_expiries(found) and "hincrby" in call.db.indexes.ignored_events:
        call.to_index.clear()
    return 0

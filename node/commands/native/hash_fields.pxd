# What the commands on hashes share. A hash with an expired field is left to Python.

from shoal.node.commands.native.call cimport MAX_REPLY_BYTES, NativeCall
from shoal.node.commands.native.tables cimport Listing, list_string
from shoal.node.dataset.native cimport table
from shoal.node.dataset.native.field_expiries cimport FieldExpiries
from shoal.node.dataset.native.table_layout cimport Digits, TableData, Text
from shoal.node.dataset.native.table_values cimport ExpiringHash, HashValue
from shoal.node.resp.native.buffer cimport Slice, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_null


cdef inline TableData* fields_in(NativeCall call, found, TableData* if_missing) except? NULL:
    """Return the table in a result of `find`, or NULL to decline. The keyspace keeps it alive."""
    if found is None:
        return if_missing
    if type(found) is ExpiringHash:
        if not call.ignores_expiry and expiries_of(found).has_due(call.now_ms):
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


cdef inline FieldExpiries expiries_of(found):
    """`found` must be an `ExpiringHash`."""
    return <FieldExpiries?>(<HashValue>found).expiries


cdef inline object expiry_of(found, Slice field):
    """In Unix milliseconds, or None."""
    return expiries_of(found).at.get(to_bytes(field)) if type(found) is ExpiringHash else None


cdef inline bint remove_expiry(found, Slice field) except -1:
    return type(found) is ExpiringHash and expiries_of(found).discard(to_bytes(field))


cdef inline int skip_expiry_index(NativeCall call, found) except -1:
    """Call this after a change. `Indexes` keeps `ignored_events` only while no other index has hashes."""
    if type(found) is ExpiringHash and expiries_of(found).at and "hincrby" in call.db.indexes.ignored_events:
        call.to_index.clear()
    return 0

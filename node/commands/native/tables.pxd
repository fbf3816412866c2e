# What the commands on hashes and sets share. A table that is NULL makes them decline.

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome
)
from shoal.node.dataset.native cimport table
from shoal.node.dataset.native.table_layout cimport PairVisitor, TableData, Text
from shoal.node.resp.native.buffer cimport Buffer, Slice
from shoal.node.resp.native.writer cimport write_bulk, write_integer


cdef struct Listing:
    # A reply of many strings. Once `room` is negative, it is incomplete and the handler declines.
    Buffer* out
    Py_ssize_t room


cdef inline Outcome has_key(NativeCall call, TableData* data) except FAILED:
    if data is NULL:
        return DECLINED
    write_integer(&call.reply, table.contains(data, call.argv[2]))
    return finish_read(call)


cdef inline Outcome count_keys(NativeCall call, TableData* data) except FAILED:
    if data is NULL:
        return DECLINED
    write_integer(&call.reply, table.size(data))
    return finish_read(call)


cdef inline Outcome list_all(NativeCall call, TableData* data, PairVisitor list_one) except FAILED:
    cdef Listing listing = Listing(&call.reply, MAX_REPLY_BYTES)
    if table.size(data) > MAX_ELEMENTS:
        return DECLINED
    cdef inline int64_t cursor = table.scan(data, 0, table.BATCH_SIZE, list_one, &listing)
    while cursor and listing.room >= 0:
        cursor = table.scan(data, cursor, table.BATCH_SIZE, list_one, &listing)
    return DECLINED if listing.room < 0 else finish_read(call)


cdef inline int list_key(Text key, Text value, void* listing) except -1:
    return list_string(<Listing*>listing, key.slice)


cdef inline int list_pair(Text key, Text value, void* listing) except -1:
    list_string(<Listing*>listing, key.slice)
    return list_string(<Listing*>listing, value.slice)


cdef inline int list_string(Listing* listing, Slice text) except -1:
    listing.room -= text.size
    return 0 if listing.room < 0 else write_bulk(listing.out, text)


cdef inline Outcome finish_read(NativeCall call) except FAILED:
    call.count_read()
    return DONE


cdef inline Outcome finish_write(NativeCall call, str event, found, value, int changes) except FAILED:
    """A new key is added last, so that a failed allocation leaves no empty value behind."""
    if found is None:
        call.add(value)
    else:
        call.touch()
    call.changed(event, changes)
    return DONE

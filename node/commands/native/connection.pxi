"""The commands with which pools check their connections."""

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.resp.native.buffer cimport append, literal, parse_integer
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_bulk_integer, write_integer, write_ok,
)


cdef Outcome ping(NativeCall call) except FAILED:
    if call.argc > 1 or (call.resp == 2 and call.session.subscriptions is not None):
        return DECLINED
    append(&call.reply, literal(b"+PONG\r\n"))
    return DONE


cdef Outcome echo(NativeCall call) except FAILED:
    write_bulk(&call.reply, call.argv[1])
    return DONE


cdef Outcome select(NativeCall call) except FAILED:
    """Only for the database that is selected already."""
    cdef int64_t index
    if not (call.can_wait and parse_integer(call.argv[1], &index) and index == call.db.index):
        return DECLINED
    if index and not call.session.has_databases:
        return DECLINED
    write_ok(&call.reply)
    return DONE


cdef Outcome time(NativeCall call) except FAILED:
    if not call.can_wait:  # the time stands still in a transaction or script
        return DECLINED
    cdef int64_t time_us = call.keyspace.unix_us()
    write_array(&call.reply, 2)
    write_bulk_integer(&call.reply, time_us // 1_000_000)
    write_bulk_integer(&call.reply, time_us % 1_000_000)
    return DONE


cdef Outcome dbsize(NativeCall call) except FAILED:
    if call.db.hidden_bits:
        return DECLINED
    write_integer(&call.reply, call.store.table.size)
    return DONE


HANDLERS |= {
    "PING": handler(ping),
    "ECHO": handler(echo),
    "SELECT": handler(select),
    "TIME": handler(time),
    "DBSIZE": handler(dbsize),
}

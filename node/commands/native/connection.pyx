"""PING and ECHO."""

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.resp.native.buffer cimport append, literal
from shoal.node.resp.native.writer cimport write_bulk


cdef Outcome ping(NativeCall call) except FAILED:
    if call.argc > 1:
        return DECLINED
    append(&call.reply, literal(b"+PONG\r\n"))
    return DONE


cdef Outcome echo(NativeCall call) except FAILED:
    write_bulk(&call.reply, call.argv[1])
    return DONE


HANDLERS = {"PING": handler(ping), "ECHO": handler(echo)}

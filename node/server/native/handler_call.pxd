# The call of a compiled handler, for a new command and for one that has waited.

from shoal.node.commands.native.call cimport DECLINED, NativeCall
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.requests cimport Request


cdef inline bint call_handler(NativeCall call, const Request* request, bint* has_called_python) except -1:
    """Run the handler, and tell indexes, watchers and observers. Returns False if Python must run it."""
    call.argv = request.argv
    call.argc = request.argc
    call.slot = request.slot
    call.propagated.size = 0
    call.more_propagated = 0
    call.has_uncounted_change = False
    if (<Command>request.command).run is NULL or (<Command>request.command).run(call) == DECLINED:
        return False
    call.recount()
    if call.to_index:
        call.publish()
    if call.records:
        call.report()
        has_called_python[0] |= bool(call.observed or call.observed_bookkeeping)
    return True

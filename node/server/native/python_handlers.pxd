cimport cython

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.requests cimport Request

cdef enum Writes:
    # What a call has left to propagate
    RAISED_ERROR = -1
    NO_WRITES
    IN_CALL  # as for a compiled handler: in `call.propagated`, or else the command as it was sent
    IN_PYTHON  # in `Propagation.operations`


@cython.final
cdef class PythonHandlers:
    cdef object reply  # of the last call, until the caller takes it
    cdef object _keyspace, _runner, _propagation

    cdef Writes run(self, NativeCall call, session, const Request* request) except RAISED_ERROR
    cdef Writes _record(
        self, NativeCall call, session, Command command, list argv, bint has_changed
    ) except RAISED_ERROR

cimport cython

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Slice
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.requests cimport Request


@cython.final
cdef class Writes:
    cdef object propagation
    cdef list buffer
    cdef list _unit, _writers
    cdef tuple _route  # of a write to the client's database that goes everywhere
    cdef bint is_exporting

    cdef int select(self, database) except -1
    cdef int record(self, NativeCall call, const Request* request, session, bint is_outermost) except -1
    cdef int finish(self, session, Command command) except -1
    cdef int _add_finished(self, Slice write) except -1
    cdef int _note(self, session) except -1

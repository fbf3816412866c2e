cimport cython

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Buffer
from shoal.node.server.native.blocked_on_keys cimport BlockedOnKeys
from shoal.node.server.native.checks cimport Checks
from shoal.node.server.native.commands cimport Command, Commands
from shoal.node.server.native.requests cimport Request
from shoal.node.server.native.timing cimport Timing
from shoal.node.server.native.writes cimport Writes


@cython.final
cdef class Waiters:
    cdef NativeCall _call
    cdef Commands _commands
    cdef Checks _checks
    cdef Timing _timing
    cdef Writes _writes
    cdef BlockedOnKeys _on_keys
    cdef object _runner, _retry_in_python, _retry_compiled
    cdef Buffer _arguments  # the slices of the command that runs again

    cdef bint block(self, session, const Request* request) except -1
    cdef bint serve(self) except -1

    cdef bint _read(self, session, Request* request) except -1
    cdef bint _allows(self, session, const Request* request) except -1
    cdef bint _is_permitted(self, session, const Request* request) except -1
    cdef object _run(self, session, Request* request)
    cdef int _reply(self, session, const Request* request) except -1

cimport cython

from shoal.node.resp.native.buffer cimport Slice
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.dispatch cimport MAX_NESTED_ARGUMENTS, NativeDispatcher
from shoal.node.server.native.requests cimport Request, Share


@cython.final
cdef class Forwarder:
    cdef NativeDispatcher _dispatcher
    cdef object _acl, _is_simple
    cdef list _owners
    cdef bytearray _simple  # by `Command.index`
    cdef Slice[MAX_NESTED_ARGUMENTS] _arguments

    cdef bint forward(self, session, pipeline, Share* share) except -1
    cdef int receive(self, link, Slice data) except -1

    cdef bint _may_forward(self, Command command, Py_ssize_t argc) except -1
    cdef int _slot(self, session, Command command, const Request* request, int home_slot) except -2

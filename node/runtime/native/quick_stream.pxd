cimport cython
from libc.stdint cimport int64_t

from shoal.node.resp.native.buffer cimport Buffer
from shoal.node.server.native.dispatch cimport NativeDispatcher

cdef enum:
    CLOSED = -1


@cython.final
cdef class QuickStream:
    cdef int fd  # of the primary link, or CLOSED

    cdef NativeDispatcher _dispatcher
    cdef object _node, _aof, _stream, _apply, _serve_blocked
    cdef list _effects, _ready_keys
    cdef Buffer _output

    # Set by `open`
    cdef object _link, _session, _socket, _end
    cdef bint _confirms, _is_recording, _has_whole_aof

    cdef int open(self, int fd, steady) except -1
    cdef bint reads(self, int fd) except -1
    cdef bint read(self) except -1

    cdef bint _run(self, bytes data) except -1
    cdef bint _take_marker(self, bytes request) except -1
    cdef int _acknowledge(self, int64_t offset) except -1

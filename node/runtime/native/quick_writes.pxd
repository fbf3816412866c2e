cimport cython

from shoal.node.resp.native.buffer cimport Slice
from shoal.node.server.native.dispatch cimport NativeDispatcher


@cython.final
cdef class QuickWrites:
    cdef NativeDispatcher _dispatcher
    cdef object _node, _aof, _stream
    cdef list _aof_pending

    # The destinations of direct writes
    cdef int _aof_fd
    cdef list _replicas  # None unless the replication stream is recording

    cdef bint propagate(self) except -1

    cdef int _open(self) except -1
    cdef bint _deliver(self, Slice writes) except -1

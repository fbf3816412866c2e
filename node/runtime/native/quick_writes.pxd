cimport cython


@cython.final
cdef class QuickWrites:
    cdef object _node, _propagation, _aof, _stream
    cdef list _writes, _unit, _aof_pending

    # The destinations of direct writes
    cdef int _aof_fd
    cdef list _replicas  # None unless the replication stream is recording
    cdef list _sent  # the direct writes that the counters and the backlog lack

    cdef bint propagate(self) except -1

    cdef int _open(self) except -1
    cdef bint _deliver(self) except -1

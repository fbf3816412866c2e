cimport cython


@cython.final
cdef class QuickWrites:
    cdef object _server, _node, _propagation, _aof, _stream
    cdef list _writes, _unit, _aof_pending, _outgoing
    cdef set _marker_requests
    cdef bint _is_durable  # whether the last turn was that of a primary in durable mode

    # The destinations of direct writes
    cdef int _aof_fd
    cdef list _replicas  # None unless the replication stream is recording
    cdef Py_ssize_t _credit_bytes
    cdef bint _has_database  # if not, only markers may be direct
    cdef list _sent  # the direct writes that the counters and the backlog lack

    cdef bint propagate(self) except -1
    cdef bint has_left_work(self) except -1

    cdef bint _propagate_with_marker(self, durable) except -1
    cdef int _open(self, bint has_database) except -1
    cdef bint _deliver(self, bytes writes) except -1
    cdef int _send(self, session, bytes writes) except -1

# The C types of `durable/tally.py`.

cdef class Tally:
    cdef public object sequence
    cdef public object _stream, _marker, _in_shard, _unconfirmed
    cdef public dict _acknowledged
    cdef object _keyspace, _config
    cdef Py_ssize_t _max_waiting_times

    cpdef count_direct(self)
    cpdef _next_marker(self, term, shard, members)
    cpdef _start_waiting(self, sequence)
    cpdef acknowledge(self, replica, sequence)
    cpdef set _holders(self, marker, sequence)
    cpdef _is_confirmed(self, marker, sequence)
    cpdef _is_quorum(self, marker, holders)

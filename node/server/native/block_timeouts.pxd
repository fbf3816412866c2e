# The C types of `clients/block_timeouts.py`.

cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class BlockTimeouts:
    cdef readonly list heap
    cdef readonly object next_batch_ms
    cdef int64_t _number
    cdef Py_ssize_t _compact_at

    cpdef add(self, session, blocked)

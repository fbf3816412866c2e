cimport cython
from libc.stdint cimport int64_t

from shoal.node.resp.native.buffer cimport Buffer, Slice

cdef enum:
    UNKNOWN = -1


cdef struct StringRecord:
    Slice key, value
    int64_t expiry_ms  # or NO_EXPIRY
    int64_t idle_seconds, frequency  # or UNKNOWN


cdef tuple record_with(const StringRecord* record, value)


@cython.final
cdef class StringBatch:
    cdef Buffer buffer
    cdef Py_ssize_t count
    cdef readonly Py_ssize_t size

    cdef int add(self, const StringRecord* record) except -1
    cdef bint read(self, Py_ssize_t* offset, StringRecord* record) noexcept
    cdef bint is_full(self) noexcept

# Names with their expiries. `expiry_table.pyx` explains the layout.

cimport cython
from libc.stdint cimport int64_t, uint16_t

from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    NO_TIME = -1


cdef struct ExpiryTable:
    # 16 bytes, which keeps a hash's Python object at 48. All zeros is empty. Its owner calls `release`.
    void* storage  # a block of records, or `Trees`
    uint16_t block_bytes, records
    bint has_trees


cdef Py_ssize_t size(const ExpiryTable* table) noexcept
cdef int64_t find(const ExpiryTable* table, Slice name) except -2
cdef int64_t earliest(const ExpiryTable* table) noexcept
cdef bint put(ExpiryTable* table, Slice name, int64_t at_ms) except -1
cdef bint discard(ExpiryTable* table, Slice name) except -1
cdef int copy(const ExpiryTable* table, ExpiryTable* target) except -1
cdef void release(ExpiryTable* table) noexcept
cdef Py_ssize_t memory_bytes(const ExpiryTable* table) noexcept


@cython.final
cdef class FieldExpiries:
    cdef ExpiryTable* table  # `own`, or a part of `owner`
    cdef ExpiryTable own
    cdef object owner


cdef FieldExpiries view(owner, ExpiryTable* table)

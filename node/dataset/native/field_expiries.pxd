# The C types of `structures/field_expiries.py`.

cimport cython

from shoal.node.dataset.native.expiry_heap cimport ExpiryHeap as Heap


@cython.final
cdef class FieldExpiries:
    cdef public object at
    cdef readonly Py_ssize_t memory_bytes
    cdef readonly list _parts
    cdef Heap _earliest
    cdef object _is_shared

    cpdef bint set(self, field, at_ms) except -1
    cpdef bint discard(self, field) except -1

    @cython.locals(first=Heap)
    cpdef bint has_due(self, now_ms) except -1

    cpdef tuple next(self)
    cdef Heap _unshared(self, number)

    @cython.locals(other=FieldExpiries)
    cpdef FieldExpiries copy(self)

# The C types of `structures/expiry_heap.py`.

cimport cython


@cython.final
cdef class ExpiryHeap:
    cdef readonly dict at
    cdef readonly list _heap

    @cython.locals(at=dict, heap=list)
    cpdef bint set(self, name, at_ms) except -1

    cpdef bint discard(self, name) except -1

    @cython.locals(at=dict, heap=list)
    cdef _correct_top(self)

    cpdef tuple next(self)
    cpdef bint may_have_due(self, now_ms) except -1

    @cython.locals(copy=ExpiryHeap)
    cpdef ExpiryHeap copy(self)

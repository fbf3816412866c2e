# The C types of `types/arrays.py`.

cimport cython
from libc.stdint cimport int64_t, uint64_t

cdef Py_ssize_t _ARRAY_BYTES, _SLICE_BYTES, _ELEMENT_BYTES


@cython.final
@cython.no_gc
cdef class Slice:
    cdef readonly uint64_t first, last
    cdef readonly object indexes, mark
    cdef readonly list values

    cpdef bint is_dense(self) except -1
    cpdef Py_ssize_t rank(self, uint64_t index) except -1
    cdef bint has_at(self, Py_ssize_t rank, uint64_t index) except -1


@cython.final
cdef class ArrayValue:
    cdef readonly list slices
    cdef public uint64_t cursor
    cdef int64_t _count, _text_bytes
    cdef object _mark

    cpdef uint64_t span(self) except? 0
    cdef Slice _slice(self, Py_ssize_t position)

    @cython.locals(low=Py_ssize_t, high=Py_ssize_t, middle=Py_ssize_t)
    cdef Py_ssize_t _locate(self, uint64_t index) except -1

    @cython.locals(part=Slice)
    cdef Slice _writable(self, Py_ssize_t position)

    @cython.locals(part=Slice, rank=Py_ssize_t)
    cpdef get(self, uint64_t index)

    @cython.locals(part=Slice, rank=Py_ssize_t, position=Py_ssize_t)
    cpdef int put(self, uint64_t index, text) except -1

    @cython.locals(part=Slice, rank=Py_ssize_t, position=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t)
    cpdef int64_t delete(self, uint64_t low, uint64_t high) except -1

    @cython.locals(part=Slice, rank=Py_ssize_t, position=Py_ssize_t, index=uint64_t, found=list)
    cpdef list positions(self, uint64_t low, Py_ssize_t count)

    @cython.locals(copy=ArrayValue)
    cpdef ArrayValue copied(self)

# The C types of `suggestion_loops.py`.

cimport cython
from libc.stdint cimport int64_t

from shoal.node.modules.native cimport array_casts

ctypedef int64_t* Integers

cpdef bytes folded(bytes text)
cpdef Py_ssize_t letter_count(bytes text) except -1
cpdef bint fits(bytes text) except -1
cpdef bytes key_of(bytes text)
cpdef bytes text_of(bytes key)


@cython.locals(end=Py_ssize_t)
cdef Py_ssize_t _letter_end(bytes text, Py_ssize_t start) except -1


@cython.locals(found=set, start=Py_ssize_t, end=Py_ssize_t, other=bytes)
cpdef set one_edit_away(bytes word, first_from, bint skips_last)


@cython.final
cdef class Chunk:
    cdef readonly list keys, payloads
    cdef readonly object scores, serials
    cdef readonly bytearray lengths
    cdef readonly double top
    cdef readonly int64_t oldest, shortest

    @cython.locals(part=Chunk)
    cpdef Chunk part(self, Py_ssize_t start, Py_ssize_t end)

    cdef Chunk tightened(self)


@cython.final
cdef class Table:
    cdef readonly list chunks, bounds
    cdef readonly int64_t count, size, payload_count, serial

    @cython.locals(copy=Table)
    cpdef Table copied(self)

    @cython.locals(chunk=Chunk, number=Py_ssize_t, at=Py_ssize_t, scores=cython.p_double)
    cpdef void put(self, bytes text, double score, bytes payload, bint adds) except *

    cdef void _insert(self, Chunk chunk, Py_ssize_t at, bytes key, int64_t length) except *

    @cython.locals(chunk=Chunk, number=Py_ssize_t, at=Py_ssize_t)
    cpdef bint remove(self, bytes text) except -1

    @cython.locals(chunk=Chunk, number=Py_ssize_t, at=Py_ssize_t)
    cpdef bytes first_from(self, bytes lowest)


@cython.final
cdef class Best:
    cdef Table _table
    cdef int64_t _count, _typed, _last_serial
    cdef double _last_rank
    cdef list _heap
    cdef object _check

    @cython.locals(
        table=Table, chunk=Chunk, first=Py_ssize_t, last=Py_ssize_t, number=Py_ssize_t, start=Py_ssize_t,
        end=Py_ssize_t, at=Py_ssize_t, extra=int64_t, roots=cython.p_double, scores=cython.p_double,
        serials=Integers, root=double, rank=double,
    )
    cpdef void search(self, bytes lowest, bytes beyond, double factor, double fixed_score) except *

    cdef bint _wins(self, double rank, int64_t serial) noexcept
    cdef void _keep(self, tuple entry) except *


cdef double _rank(double score, double factor, double root) except? -1


@cython.locals(
    rows=Integers, width=int64_t, length=int64_t, depth=int64_t, shared=int64_t, least=int64_t, at=int64_t,
    missing=int64_t, is_same=bint, found=list, letters=str, previous=str, term=bytes, lowest=bytes,
)
cpdef tuple within_distance(str word, int64_t limit, list terms)

# The C types of `match_loops.py`.

cimport cython
from libc.stdint cimport int64_t, uint8_t

from shoal.node.modules.search.native cimport array_casts

ctypedef int64_t* Integers
ctypedef double* Doubles
ctypedef uint8_t* Flags

cdef int64_t _FREQUENCY


@cython.locals(
    count=Py_ssize_t, at=Py_ssize_t, end=Py_ssize_t, position=Py_ssize_t, id_=int64_t,
    earlier_at=Integers, id_at=Integers, entry_at=Integers,
)
cpdef ids_in(list lists, int shift, int64_t field_bits)


@cython.final
cdef class Tally:
    cdef readonly object mask, scores
    cdef object _ids, _lengths
    cdef double _per_length, _base

    @cython.locals(
        id_at=Integers, entry_at=Integers, is_found=Flags, score_at=Doubles, length_of=Doubles,
        size=Py_ssize_t, at=Py_ssize_t, capacity=Py_ssize_t, position=Py_ssize_t, id_=int64_t, entry=int64_t,
        frequency=double, divisor=double,
    )
    cpdef void add(self, entries, int shift, int64_t field_bits, double weight) except *


@cython.locals(at=Py_ssize_t, half=Py_ssize_t)
cdef Py_ssize_t _last_below(Integers entry_at, Py_ssize_t size, int64_t bound) noexcept


@cython.locals(
    number_at=Doubles, serial_at=Integers, best_at=Integers, size=Py_ssize_t, position=Py_ssize_t,
    place=Py_ssize_t, seen=Py_ssize_t, is_reversed=bint,
)
cpdef lowest(numbers, serials, Py_ssize_t count)


@cython.locals(number=double, rival=double)
cdef bint _is_before(Doubles number_at, Integers serial_at, Py_ssize_t one, Py_ssize_t other) noexcept

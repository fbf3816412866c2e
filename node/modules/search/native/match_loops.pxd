# The C types of `match_loops.py`.

cimport cython
from libc.stdint cimport int64_t, uint8_t

from shoal.node.modules.native cimport array_casts

ctypedef int64_t* Integers
ctypedef double* Doubles
ctypedef float* Singles
ctypedef uint8_t* Flags

cdef int64_t _FREQUENCY
cdef object _INTEGER, _DOUBLE, _SINGLE, _FLAG, _NO_IDS, _ONE_INTEGER, _ONE_DOUBLE


@cython.locals(
    count=Py_ssize_t, at=Py_ssize_t, end=Py_ssize_t, position=Py_ssize_t, id_=int64_t,
    earlier_at=Integers, id_at=Integers, entry_at=Integers,
)
cpdef ids_in(list lists, int shift, int64_t field_bits)


@cython.locals(capacity=Py_ssize_t, position=Py_ssize_t, id_at=Integers, number_of=Doubles, is_inside=Flags)
cpdef are_between(ids, numbers, double low, double high)


@cython.locals(side_at=Doubles, meets=Flags, position=Py_ssize_t, at=Py_ssize_t, meets_in_x=bint)
cpdef rectangles_meet(boxes, double left, double bottom, double right, double top)


@cython.locals(size=Py_ssize_t, position=Py_ssize_t, id_at=Integers)
cpdef tuple page_of(list keys, ids, dict distances, list positions)

cpdef double idf(int64_t documents, int64_t total) except *


@cython.final
cdef class Tally:
    cdef readonly object mask, scores
    cdef object _ids, _lengths
    cdef double _per_length, _base

    cpdef add(self, list lists, int shift, int64_t field_bits, int64_t total, double factor)

    @cython.locals(
        id_at=Integers, entry_at=Integers, is_found=Flags, score_at=Doubles, length_of=Doubles,
        size=Py_ssize_t, at=Py_ssize_t, capacity=Py_ssize_t, position=Py_ssize_t, id_=int64_t, entry=int64_t,
        frequency=double, divisor=double,
    )
    cdef void _add(self, entries, int shift, int64_t field_bits, double weight) except *


@cython.locals(at=Py_ssize_t, half=Py_ssize_t)
cdef Py_ssize_t _last_below(Integers entry_at, Py_ssize_t size, int64_t bound) noexcept


@cython.locals(number_at=Doubles, serial_at=Integers, size=Py_ssize_t)
cpdef lowest(numbers, serials, Py_ssize_t count)


@cython.locals(
    size=Py_ssize_t, capacity=Py_ssize_t, position=Py_ssize_t, key_at=Doubles, tie_at=Integers,
    id_at=Integers, serial_of=Integers, number_at=Doubles, best_at=Integers, key=double,
)
cpdef tuple first_matches(numbers, bint highest_first, ids, serials, bint newest_first, Py_ssize_t count)


@cython.locals(position=Py_ssize_t, place=Py_ssize_t, seen=Py_ssize_t, is_reversed=bint)
cdef void _select(
    Doubles number_at, Integers serial_at, Py_ssize_t size, Integers best_at, Py_ssize_t count
) noexcept


@cython.locals(number=double, rival=double)
cdef bint _is_before(Doubles number_at, Integers serial_at, Py_ssize_t one, Py_ssize_t other) noexcept


@cython.locals(
    given_at=Singles, element_at=Singles, size=Py_ssize_t, position=Py_ssize_t, element=double,
    square=double, divisor=cython.float,
)
cpdef vector_of(bytes blob, bint is_scaled)


@cython.locals(
    count=Py_ssize_t, capacity=Py_ssize_t, position=Py_ssize_t, id_at=Integers, row_of=Integers,
    found_at=Integers,
)
cpdef first_rows(ids, rows)


@cython.locals(
    size=Py_ssize_t, position=Py_ssize_t, key_at=Doubles, tie_at=Integers, product_at=Singles,
    best_at=Integers, distance_at=Doubles, at=Py_ssize_t,
)
cpdef tuple nearest(products, rows, labels, Py_ssize_t count)


@cython.locals(number_at=Doubles, count=Py_ssize_t, position=Py_ssize_t)
cpdef bint has_nan(numbers) except -1


@cython.locals(stride=Py_ssize_t, sum_of=Doubles, group_at=Integers, number_at=Doubles, position=Py_ssize_t)
cpdef add_at(sums, groups, numbers)


@cython.locals(minimum_of=Integers, group_at=Integers, rank_at=Integers, position=Py_ssize_t)
cpdef lower_at(minimums, groups, ranks)


@cython.locals(position=Py_ssize_t)
cdef _check_groups(Integers group_at, Py_ssize_t size, Py_ssize_t value_count, Py_ssize_t capacity)

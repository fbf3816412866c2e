# The C types of `algorithms/score_loops.py`.

cimport cython
from libc cimport math

cdef int SUM, MIN, MAX


@cython.locals(score=double, weighted=double)
cpdef unite(dict totals, pairs, double weight, int aggregate)


@cython.locals(score=double, common=dict)
cpdef dict intersect(dict totals, pairs, double weight, int aggregate)

cdef double combined(double total, double score, int aggregate) noexcept
cdef double number_or_zero(double score) noexcept

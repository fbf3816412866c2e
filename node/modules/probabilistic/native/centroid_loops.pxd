# The C types of `centroid_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t

from shoal.node.modules.native cimport array_casts

ctypedef double* Doubles

cdef double _TWO_PI, _NAN, _INFINITY, _LARGEST

cpdef capacity_for(compression)


@cython.final
cdef class Centroids:
    cdef readonly object means, weights
    cdef readonly Py_ssize_t merged
    cdef readonly int64_t compressions
    cdef readonly double total

    @cython.locals(copy=Centroids)
    cpdef Centroids copied(self)

    @cython.locals(mean_at=Doubles, weight_at=Doubles)
    cdef Centroids compressed(self, int64_t compression)


cdef class Digest:
    cdef readonly int64_t compression
    cdef public double minimum, maximum
    cdef public Centroids centroids, view

    cpdef Centroids viewed(self)
    cpdef compress(self)

    @cython.locals(limit=int64_t, start=int64_t, end=int64_t, mean_at=Doubles, index=Py_ssize_t)
    cpdef add(self, means, weights)

    @cython.locals(limit=int64_t)
    cpdef observe(self, list values)

    cdef void _extend_range(self, double value) noexcept


@cython.locals(number_at=Doubles, total=double, index=Py_ssize_t)
cdef double _sum(numbers) except? -1

cdef tuple _sorted(means, weights)


@cython.locals(
    scale=double, last=Py_ssize_t, index=Py_ssize_t, before=double, mean=double, weight=double,
    last_mean=double, last_weight=double, joint=double, low=double, high=double, shift=double,
)
cdef Py_ssize_t _merge_neighbors(
    Doubles means, Doubles weights, Py_ssize_t count, double total, double compression
) noexcept


@cython.locals(pivot=double, mean=double, border=Py_ssize_t, index=Py_ssize_t)
cdef void _quicksort(Doubles means, Doubles weights, Py_ssize_t first, Py_ssize_t last, double floor) noexcept

cdef void _swap(Doubles means, Doubles weights, Py_ssize_t one, Py_ssize_t other) noexcept

cdef double _share(double value, double low, double high) noexcept


@cython.final
cdef class Estimates:
    cdef Digest _digest
    cdef object _means, _weights, _before
    cdef double _total, _minimum, _maximum
    cdef bint _is_loaded

    @cython.locals(sums=Doubles, total=double, index=Py_ssize_t)
    cdef void _load(self) except *

    @cython.locals(before=double, weight=double)
    cdef double _center(self, Py_ssize_t index) except? -1

    @cython.locals(
        count=Py_ssize_t, position=double, weight=double, rest=double, left=Py_ssize_t, right=Py_ssize_t,
    )
    cpdef double quantile(self, double fraction) except? -1

    @cython.locals(low=double, high=double, passed=double, ahead=double)
    cdef double _between(self, Py_ssize_t left, Py_ssize_t right, double position) except? -1

    @cython.locals(total=double, first=Py_ssize_t, end=Py_ssize_t)
    cpdef double cdf(self, double value) except? -1

    @cython.locals(low=double, high=double, start=double, span=double, step=double)
    cdef double _weight_below(self, Py_ssize_t left, Py_ssize_t right, double value) except? -1

    @cython.locals(total=int64_t, position=double, whole=int64_t, fraction=double)
    cpdef int64_t rank(self, double value, bint is_reversed) except? -3

    cpdef double by_rank(self, int64_t rank, bint is_reversed) except? -1

    @cython.locals(
        start=double, end=double, total=double, count=double, before=double, index=Py_ssize_t, mean=double,
        weight=double, kept=double,
    )
    cpdef double trimmed_mean(self, double low, double high) except? -1


cdef double _tail(double share, double weight) noexcept

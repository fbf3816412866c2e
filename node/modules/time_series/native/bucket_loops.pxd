# The C types of `bucket_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport uint64_t

from shoal.node.modules.time_series.native cimport sample_casts

ctypedef uint64_t* Words
ctypedef double* Doubles

cdef int _MIN, _MAX, _SUM, _AVG, _COUNT, _FIRST, _LAST, _RANGE, _STD_P, _STD_S, _VAR_P, _VAR_S, _TWA
cdef int _COUNT_NAN, _COUNT_ALL
cdef double _LARGEST, _NAN


@cython.final
cdef class Bucket:
    cdef readonly int kind
    cdef readonly uint64_t duration, alignment, start, end
    cdef public uint64_t earliest, latest, line_start, last_time, stale_start, stale_end
    cdef public double count, total, squares, low, high, first_value, last_value
    cdef public bint has_previous, total_is_mean, reports_empty

    cdef void _clear(self) noexcept

    @cython.locals(copy=Bucket)
    cpdef Bucket copied(self)

    cpdef bint is_weighted(self) noexcept
    cpdef uint64_t start_of(self, uint64_t time) noexcept
    cdef uint64_t _offset_of(self, uint64_t time) noexcept
    cpdef void move_to(self, uint64_t time) noexcept
    cpdef void precede(self, uint64_t time, double value) noexcept
    cpdef void add(self, uint64_t time, double value) noexcept

    @cython.locals(count=double)
    cdef void _average(self, double value) noexcept

    cdef void _draw_to(self, uint64_t time, double value) noexcept

    @cython.locals(low=uint64_t)
    cdef uint64_t _edge_toward(self, uint64_t time) noexcept

    @cython.locals(kind=int)
    cpdef double result(self) noexcept

    @cython.locals(total=double, count=double, mean=double, variance=double)
    cdef double _variance(self) noexcept

    cdef double _mean_height(self, double area, uint64_t line_end) noexcept

    @cython.locals(count=double, last_time=uint64_t, last_value=double, edge=uint64_t, result=double)
    cpdef double close(self, uint64_t time, double value) noexcept

    @cython.locals(
        time_at=Words, value_at=Doubles, index=Py_ssize_t, time=uint64_t, value=double, start=uint64_t,
        is_reported=bint, result=double, size=Py_ssize_t,
    )
    cpdef void aggregate(self, times, values, starts, results) except *

    @cython.locals(total=double, squares=double, low=double, high=double, index=Py_ssize_t, value=double)
    cdef Py_ssize_t _add_run(
        self, Words time_at, Doubles value_at, Py_ssize_t first, Py_ssize_t size
    ) noexcept


@cython.locals(bucket=Bucket)
cpdef bint add_to_open(dict rules, uint64_t time, double value) except -1

cdef double _span(uint64_t start, uint64_t end) noexcept
cpdef double height_at(
    uint64_t at, uint64_t time, double value, uint64_t other_time, double other_value
) noexcept
cdef double _area(
    uint64_t edge, uint64_t time, double value, uint64_t outer_time, double outer_value
) noexcept


@cython.locals(end_at=Words, height_of=Doubles, index=Py_ssize_t, end=uint64_t, first=double)
cpdef mean_heights(
    ends, uint64_t duration, uint64_t low, uint64_t high, uint64_t time, double value, uint64_t later_time,
    double later_value,
)


@cython.locals(time_at=Words, value_at=Doubles, kept=Py_ssize_t, index=Py_ssize_t)
cpdef void keep_between(times, values, double low, double high) except *

# The C types of `centroid_loops.py`.

cimport cython
from libc cimport math

cdef double _TWO_PI


@cython.locals(
    scale=double, last=Py_ssize_t, index=Py_ssize_t, before=double, mean=double, weight=double,
    last_mean=double, last_weight=double, joint=double, low=double, high=double, shift=double,
)
cpdef void compress(list means, list weights, double total, double compression) except *


@cython.locals(pivot=double, mean=double, border=Py_ssize_t, index=Py_ssize_t)
cdef void _quicksort(list means, list weights, Py_ssize_t first, Py_ssize_t last, double floor) except *

cdef int _swap(list means, list weights, Py_ssize_t one, Py_ssize_t other) except -1

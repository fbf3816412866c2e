# The C types of `algorithms/decimal_loops.py`.

cimport cython
from libc.stdint cimport int64_t

cdef int _MAX_BYTES, _ZERO, _MINUS, _POINT


@cython.locals(
    rank=Py_ssize_t, text=bytes, number=int64_t, scale=int64_t, step=int, is_valid=bint, at=int, byte=int
)
cpdef list read_decimals(list texts, object[int64_t] digits, object[int64_t] scales)

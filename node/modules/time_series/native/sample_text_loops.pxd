# The C types of `sample_text_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t, uint8_t, uint64_t

from shoal.node.modules.time_series.native cimport sample_casts

ctypedef const uint8_t* Input
ctypedef uint8_t* Output
ctypedef uint64_t* Words
ctypedef double* Doubles

cdef uint8_t _ZERO, _NINE, _POINT, _MINUS, _PLUS, _COMMA, _SMALL_E, _CAPITAL_E, _CR, _LF
cdef uint64_t _MAX_TIMESTAMP
cdef int _MAX_SAMPLE_BYTES
cdef double _MAX_WHOLE, _NAN
cdef object _ONE_WORD, _ONE_DOUBLE, _as_json
cdef list _LINES


@cython.locals(data=Input, size=Py_ssize_t, number=uint64_t, at=Py_ssize_t)
cpdef int64_t parse_timestamp(bytes text) except -2


@cython.locals(data=Input, size=Py_ssize_t, start=Py_ssize_t, at=Py_ssize_t, value=double)
cpdef double parse_value(bytes text) except? -1

cdef Py_ssize_t _end_of_digits(Input data, Py_ssize_t at, Py_ssize_t size) noexcept


@cython.locals(
    time_at=Words, value_at=Doubles, count=Py_ssize_t, framed=bytearray, data=Input, size=Py_ssize_t,
    start=Py_ssize_t, end=Py_ssize_t, out=Output, at=Py_ssize_t, index=Py_ssize_t,
    time=uint64_t, value=double, numbers=bytes,
)
cpdef bytes frame_samples(times, values, int resp)


@cython.locals(framed=list, parts=list, index=Py_ssize_t)
cpdef bytes frame_series(rows, list endings, int ending_size, int resp)

cpdef bytes value_text(double value)
cdef bytes _line(Py_ssize_t number)


@cython.locals(time_at=Words, value_at=Doubles, index=Py_ssize_t, framed=list)
cpdef list frame_each(list samples, int resp)


@cython.locals(
    digits=uint64_t, power=int, exponent=int, is_fraction=int, index=Py_ssize_t, length=int, is_plain=bint
)
cdef Py_ssize_t _write_number(
    Output out, Py_ssize_t at, Input data, Py_ssize_t start, Py_ssize_t end, double value, int resp
) noexcept


@cython.locals(length=int, limit=uint64_t)
cdef int _length_of(uint64_t number) noexcept


@cython.locals(data=Input, size=Py_ssize_t, index=Py_ssize_t)
cdef Py_ssize_t _write(Output out, Py_ssize_t at, bytes text) noexcept


@cython.locals(index=Py_ssize_t)
cdef Py_ssize_t _write_digits(Output out, Py_ssize_t at, uint64_t number, int length) noexcept


@cython.locals(end=Py_ssize_t, index=Py_ssize_t)
cdef Py_ssize_t _write_decimal(Output out, Py_ssize_t at, uint64_t number, int length, int decimals) noexcept

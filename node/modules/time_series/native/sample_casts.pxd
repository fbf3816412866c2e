# The C version of `sample_casts.py`.

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport uint64_t
from libc.string cimport memcpy


cdef extern from *:
    int leading_zeros "__builtin_clzll" (uint64_t word) noexcept
    int trailing_zeros "__builtin_ctzll" (uint64_t word) noexcept


cdef inline uint64_t bits_of(double value) noexcept:
    cdef uint64_t bits
    memcpy(&bits, &value, 8)
    return bits


cdef inline double double_of(uint64_t bits) noexcept:
    cdef double value
    memcpy(&value, &bits, 8)
    return value


cdef inline void* _contents(numbers) except NULL:
    cdef Py_buffer view
    PyObject_GetBuffer(numbers, &view, PyBUF_SIMPLE)
    cdef void* start = view.buf
    PyBuffer_Release(&view)
    return start


cdef inline uint64_t* words(numbers) except NULL:
    return <uint64_t*>_contents(numbers)


cdef inline double* doubles(numbers) except NULL:
    return <double*>_contents(numbers)

# The C version of `array_casts.py`.

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport int64_t, uint8_t


cdef inline void* contents(numbers) except NULL:
    cdef Py_buffer view
    PyObject_GetBuffer(numbers, &view, PyBUF_SIMPLE)
    cdef void* start = view.buf
    PyBuffer_Release(&view)
    return start


cdef inline int64_t* integers(numbers) except NULL:
    return <int64_t*>contents(numbers)


cdef inline double* doubles(numbers) except NULL:
    return <double*>contents(numbers)


cdef inline float* singles(numbers) except NULL:
    return <float*>contents(numbers)


cdef inline uint8_t* flags(mask) except NULL:
    return <uint8_t*>contents(mask)


cdef inline double single(double number) noexcept:
    return <float>number

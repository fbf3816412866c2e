# The C version of `sample_casts.py`.

from cpython.bytearray cimport PyByteArray_FromStringAndSize
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from shoal.node.modules.native.array_casts cimport contents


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


cdef inline uint64_t* words(numbers) except NULL:
    return <uint64_t*>contents(numbers)


cdef inline double* doubles(numbers) except NULL:
    return <double*>contents(numbers)


cdef inline int reverse(numbers) except -1:
    cdef uint64_t* data = words(numbers)
    cdef Py_ssize_t low, last = len(numbers) - 1
    for low in range((last + 1) >> 1):
        data[low], data[last - low] = data[last - low], data[low]
    return 0


cdef inline uint64_t bits_at(const uint64_t* data, uint64_t length, uint64_t rest, uint64_t at) noexcept:
    cdef uint64_t index = at >> 6, skipped = at & 63
    if index >= length:
        return rest >> skipped if index == length else 0
    cdef uint64_t following = data[index + 1] if index + 1 < length else rest
    return data[index] >> skipped | following << 1 << 63 - skipped  # C cannot shift by 64


cdef inline bytearray buffer(Py_ssize_t size):
    return PyByteArray_FromStringAndSize(NULL, size)


cdef inline Py_ssize_t write(uint8_t* out, Py_ssize_t at, bytes text) except -1:
    memcpy(out + at, <const char*>text, len(text))
    return at + len(text)


cdef inline bytes start_of(bytearray written, Py_ssize_t size):
    return (<const char*>written)[:size]

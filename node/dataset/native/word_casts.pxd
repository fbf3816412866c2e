# The C version of `algorithms/word_casts.py`. Nothing checks the bounds.

from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

cdef extern from *:
    bint PY_BIG_ENDIAN
    uint64_t swapped "__builtin_bswap64" (uint64_t word) noexcept


cdef inline uint64_t load(const uint8_t* data, Py_ssize_t at) noexcept:
    cdef uint64_t word = 0
    memcpy(&word, data + at, 8)
    return swapped(word) if PY_BIG_ENDIAN else word


cdef inline void store(uint8_t* data, Py_ssize_t at, uint64_t word) noexcept:
    word = swapped(word) if PY_BIG_ENDIAN else word
    memcpy(data + at, &word, 8)

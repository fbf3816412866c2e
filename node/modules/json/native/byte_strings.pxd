# The C version of `byte_strings.py`.

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t
from libc.string cimport memchr, memcpy


cdef inline Py_ssize_t find(const uint8_t* data, uint8_t byte, Py_ssize_t start, Py_ssize_t stop) noexcept:
    if start >= stop:
        return stop
    cdef const uint8_t* found = <const uint8_t*>memchr(data + start, byte, stop - start)
    return stop if found is NULL else found - data


cdef inline bytes replaced(bytes text, Py_ssize_t start, Py_ssize_t stop, bytes value):
    if not 0 <= start <= stop <= len(text):
        raise IndexError
    cdef bytes result = PyBytes_FromStringAndSize(NULL, len(text) - (stop - start) + len(value))
    cdef char* out = PyBytes_AS_STRING(result)
    memcpy(out, PyBytes_AS_STRING(text), start)
    memcpy(out + start, PyBytes_AS_STRING(value), len(value))
    memcpy(out + start + len(value), PyBytes_AS_STRING(text) + stop, len(text) - stop)
    return result

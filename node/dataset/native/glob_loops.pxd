# The C types of `algorithms/glob_loops.py`.

cimport cython
from libc.stdint cimport uint8_t, uint64_t


@cython.final
cdef class Automaton:
    cdef bytes _prefix
    cdef uint64_t[256] _accepting
    cdef uint64_t _stars, _whole

    cpdef bint matches(self, bytes text) except -1

    @cython.locals(state=uint64_t, at=Py_ssize_t, byte=uint8_t)
    cdef bint matches_after_prefix(self, const uint8_t* text, Py_ssize_t size) except -1

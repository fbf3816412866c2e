cimport cython


@cython.final
cdef class Acceptor:
    cdef object _admit, _config
    cdef dict _sessions
    cdef set _listeners

    cdef bint accept(self, int fd) except -1

cimport cython

from shoal.node.resp.native.buffer cimport Slice
from shoal.node.server.native.commands cimport Command


@cython.final
cdef class Permissions:
    cdef object _rules, _catalog
    cdef list _commands
    cdef Py_ssize_t _known_commands
    cdef tuple _selectors

    cdef object _bit(self, Command command)
    cdef bint allows(self, Command command, const Slice* keys, Py_ssize_t span, int step) except -1

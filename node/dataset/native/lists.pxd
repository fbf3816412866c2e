cimport cython

from shoal.node.dataset.native.btree cimport Ranks, Tree
from shoal.node.resp.native.buffer cimport Slice


@cython.final
cdef class ListValue:
    cdef Tree elements

    cdef int push(self, const Slice* elements, Py_ssize_t count, bint left) except -1
    cdef int drop(self, Ranks ranks) except -1
    cdef int keep(self, Py_ssize_t first, Py_ssize_t stop) except -1

    cdef int _insert(self, Py_ssize_t place, Slice text, bytes source) except -1
    cdef Py_ssize_t _push_all(self, elements, bint left) except -1
    cdef bytes _pop(self, Py_ssize_t place)

cimport cython

from shoal.node.dataset.native.btree cimport Ranks, Tree
from shoal.node.resp.native.buffer cimport Slice


@cython.final
cdef class ListValue:
    # It has no cdef methods, because they would add a pointer to every instance.
    cdef Tree elements


cdef int push(ListValue value, const Slice* elements, Py_ssize_t count, bint left) except -1
cdef int drop(ListValue value, Ranks ranks) except -1
cdef int keep(ListValue value, Py_ssize_t first, Py_ssize_t stop) except -1

cimport cython

from shoal.node.dataset.native.btree cimport Tree
from shoal.node.dataset.native.btree_items cimport Item
from shoal.node.dataset.native.btree_nodes cimport Node
from shoal.node.resp.native.buffer cimport Buffer


@cython.final
cdef class TreeBuilder:
    cdef Node* draft
    cdef Buffer nodes  # pointers to those that have no parent yet, or NULL
    cdef Py_ssize_t size

    cdef int append(self, const Item* item) except -1
    cdef Tree finish(self) except *

    cdef int _finish_leaf(self) except -1
    cdef int _add_level(self) except -1

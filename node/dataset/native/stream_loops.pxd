# The C types of `types/stream_loops.py`.

cimport cython

from shoal.node.dataset.native.chunk_loops cimport SortedChunks
from shoal.node.dataset.native.stream_group_loops cimport PendingLists
from shoal.node.dataset.native.stream_node_loops cimport StreamNode as Node


cdef class StreamEntries:
    cdef public Py_ssize_t length, radix_nodes, _earlier_bytes
    cdef public object last_id, max_deleted_id, entries_added, filler, groups, producers, _token
    cdef public SortedChunks nodes

    cdef Py_ssize_t _last_node_bytes(self) except -1

    @cython.locals(node=Node, position=Py_ssize_t)
    cpdef bint delete(self, entry_id) except -1

    @cython.locals(node=Node, before=Py_ssize_t, surplus=Py_ssize_t)
    cpdef Py_ssize_t drop_front(self, max_length, min_id, bint approximate, limit) except -1

    @cython.locals(node=Node, group=PendingLists, position=Py_ssize_t, is_whole=bint)
    cpdef list delete_each(self, max_length, min_id, limit, bint only_acked)

    cpdef bint _trims_whole(self, Node node, max_length, min_id) except -1
    cpdef Node _unshared(self, Node node)

    @cython.locals(node=Node, position=Py_ssize_t)
    cpdef bint has(self, entry_id) except -1

    @cython.locals(group=PendingLists)
    cpdef bint is_referenced(self, entry_id) except -1

    cpdef deliver(self, PendingLists group, entry_id)
    cpdef deliver_all(self, PendingLists group, list ids)
    cpdef lag(self, PendingLists group)
    cpdef count_added_until(self, entry_id)
    cpdef bint _has_gaps_from(self, entry_id) except -1

    @cython.locals(node=Node)
    cdef bint _has_all_after(self, entry_id) except -1

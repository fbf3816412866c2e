cimport cython
from cpython.long cimport PyLong_AsUnsignedLongLongMask
from libc.stdint cimport uint64_t

from shoal.node.dataset.native.stream_node_loops cimport StreamNode
from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    MAX_ID_BYTES = 41


cdef struct EntryId:
    uint64_t milliseconds, sequence


@cython.final
cdef class NodeFiller:
    cdef readonly StreamNode node
    cdef readonly object limits
    cdef tuple fields
    cdef Py_ssize_t allowed_entries, allowed_bytes
    cdef Py_ssize_t fixed_bytes  # the size of the node without its entries and their counts
    cdef EntryId first, last
    cdef object last_id  # `last` as a Python integer, or None before the first append

    cdef bint has_room(self, const Slice* pairs, Py_ssize_t count) except -1
    cdef Py_ssize_t write(self, EntryId entry_id, const Slice* pairs, Py_ssize_t count) except -1

    cdef bint _has_fields(self, const Slice* pairs, Py_ssize_t count) except -1
    cdef int _store(self, Slice entry) except -1
    cdef bint _add(self, EntryId entry_id, tuple pairs, bint obeys_limits) except -1


cdef Slice format_id(char* space, EntryId entry_id) noexcept


cdef inline object join_id(EntryId entry_id):
    """The single integer that Python code uses."""
    return <object>entry_id.milliseconds << 64 | <object>entry_id.sequence


cdef inline EntryId split_id(entry_id) except *:
    return EntryId(entry_id >> 64, PyLong_AsUnsignedLongLongMask(entry_id))

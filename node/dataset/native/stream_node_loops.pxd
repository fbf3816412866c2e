# The C types of `types/stream_node_loops.py`.

cimport cython


cdef class StreamNode:
    cdef public object first_id, last_id, offsets, owner
    cdef public tuple fields
    cdef public bytes _head
    cdef public bytearray packed
    cdef public Py_ssize_t deleted, more_elements

    @cython.locals(offset=Py_ssize_t)
    cpdef delete(self, Py_ssize_t start, Py_ssize_t stop)

    cpdef Py_ssize_t position(self, entry_id) except -1
    cpdef object id(self, Py_ssize_t position)

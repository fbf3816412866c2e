cimport cython
from cpython.object cimport PyObject


cdef struct Row:
    double score
    PyObject* member  # a `bytes`


@cython.final
cdef class Rows:
    cdef Row* rows
    cdef Py_ssize_t size, _capacity
    cdef list _members  # keeps them alive

    cdef int append(self, bytes member, double score) except -1
    cdef int sort(self) except -1


cdef Rows sorted_rows(scores)

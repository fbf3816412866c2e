cimport cython
from cpython.object cimport PyObject


cdef struct Row:
    double score
    PyObject* member  # a `bytes`


@cython.final
cdef class Rows:
    cdef Row* rows
    cdef Py_ssize_t size
    cdef list _members  # keeps them alive

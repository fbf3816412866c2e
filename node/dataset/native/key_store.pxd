cimport cython

from shoal.node.dataset.native.key_table cimport KeyTable


@cython.final
cdef class KeyStore:
    cdef public object keyspace
    cdef KeyTable table

    cdef int report_opened_groups(self) except -1

from shoal.node.dataset.native.table_layout cimport TableData

cdef enum Selection:
    KEYS
    VALUES
    KEYS_AND_VALUES
    KEYS_IN_OTHER
    KEYS_NOT_IN_OTHER


cdef class TableMapping:
    # It has no cdef methods, because they would add a pointer to every instance.
    cdef TableData data


cdef bint put_object(TableMapping mapping, key, value, Py_ssize_t keys_to_come) except -1
cdef object iterate(TableMapping mapping, Selection wanted, TableMapping other)
cdef int share_interpreter(Py_ssize_t steps_done) except -1

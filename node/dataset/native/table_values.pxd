from shoal.node.dataset.native.table_mapping cimport TableMapping


cdef class SetValue(TableMapping):
    pass


cdef class HashValue(TableMapping):
    cdef public object expiries  # None unless this is an ExpiringHash

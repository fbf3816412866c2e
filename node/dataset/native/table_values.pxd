from shoal.node.dataset.native.expiry_table cimport ExpiryTable
from shoal.node.dataset.native.table_mapping cimport TableMapping


cdef class SetValue(TableMapping):
    pass


cdef class HashValue(TableMapping):
    cdef ExpiryTable times  # empty unless this is an ExpiringHash


cdef class ExpiringHash(HashValue):
    pass  # it must not add attributes: see `HashValue.expiring`

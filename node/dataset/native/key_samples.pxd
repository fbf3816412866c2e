from shoal.node.dataset.native.key_table cimport KeyTable


cdef list random_keys(KeyTable* table, rng, Py_ssize_t count, bint only_expiring)
cdef dict coldest_keys(KeyTable* table, keyspace, rng, Py_ssize_t size, Py_ssize_t count, bint only_expiring)

# The C types of `key_filters.py`.

cimport cython


@cython.final
cdef class KeyFilter:
    cdef tuple _types, _lengths
    cdef frozenset _prefixes
    cdef dict _classes
    cdef object _exact_keys

    cpdef bint has_key(self, key) except -1
    cpdef bint has_class(self, kind) except -1
    cpdef bint has_value(self, value) except -1
    cdef bint has_event(self, database, key) except -1


@cython.final
cdef class Observers:
    cdef dict _filters
    cdef readonly list of
    cdef readonly tuple writes, bookkeeping
    cdef readonly bint misses

    @cython.locals(keys=KeyFilter)
    cpdef report(self, database, key, change, name=*, fields=*)

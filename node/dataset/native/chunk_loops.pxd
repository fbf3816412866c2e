# The C types of `algorithms/chunk_loops.py`.

cimport cython

from shoal.node.dataset.native cimport sorted_lists

cdef object _REQUIRED


cdef class SortedChunks:
    cdef public list _chunks, _is_shared, _last_keys
    cdef public Py_ssize_t _length

    @cython.locals(index=Py_ssize_t, position=Py_ssize_t, keys=list, values=list)
    cdef object _find(self, key, default)

    cpdef object get(self, key, default=*)
    cpdef object first(self)
    cpdef object last(self)

    @cython.locals(index=Py_ssize_t, position=Py_ssize_t, keys=list, values=list)
    cpdef object at_or_before(self, key)

    @cython.locals(index=Py_ssize_t, keys=list, values=list)
    cpdef object after(self, key)

    @cython.locals(
        index=Py_ssize_t, start=Py_ssize_t, stop=Py_ssize_t, keys=list, values=list, found_keys=list,
        found_values=list,
    )
    cpdef tuple items_from(self, minimum, Py_ssize_t count)

    @cython.locals(index=Py_ssize_t, position=Py_ssize_t, half=Py_ssize_t, keys=list, values=list)
    cdef object _put(self, key, value)

    cpdef object pop(self, key, default=*)

    @cython.locals(keys=list, values=list)
    cdef object _append(self, key, value)

    @cython.locals(index=Py_ssize_t, position=Py_ssize_t, keys=list, values=list)
    cdef object _remove(self, key, default)

    cdef object _insert_chunk(self, Py_ssize_t index, list keys, list values)
    cdef tuple _unshared(self, Py_ssize_t index)

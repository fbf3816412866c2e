# The C types of `algorithms/chunk_loops.py`.

cimport cython

cdef object _REQUIRED


cdef class SortedChunks:
    cdef public list _chunks, _is_shared, _last_keys
    cdef public Py_ssize_t _length

    @cython.locals(index=Py_ssize_t, position=Py_ssize_t, keys=list, values=list)
    cdef object _find(self, key, default)

    @cython.locals(keys=list, values=list)
    cdef object _append(self, key, value)

    @cython.locals(index=Py_ssize_t, position=Py_ssize_t, keys=list, values=list)
    cdef object _remove(self, key, default)

    cdef object _insert_chunk(self, Py_ssize_t index, list keys, list values)
    cdef tuple _unshared(self, Py_ssize_t index)

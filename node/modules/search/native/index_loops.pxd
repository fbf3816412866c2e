# The C types of `index_loops.py`.

cimport cython
from libc.stdint cimport int64_t

from shoal.node.modules.native cimport array_casts

ctypedef int64_t* Integers


@cython.locals(values=Integers, low=Py_ssize_t, high=Py_ssize_t, middle=Py_ssize_t)
cdef Py_ssize_t _place(entries, int64_t entry) except -1


@cython.locals(position=Py_ssize_t)
cdef void _insert(entries, entry) except *


@cython.final
cdef class Chunks:
    cdef readonly list arrays
    cdef readonly object bounds
    cdef readonly Py_ssize_t count

    @cython.locals(number=Py_ssize_t, half=Py_ssize_t)
    cdef void add(self, entry, int shift, Py_ssize_t most) except *

    @cython.locals(number=Py_ssize_t)
    cdef void remove(self, int64_t lowest, Py_ssize_t most) except *


cdef class EntryLists:
    cdef readonly int shift
    cdef readonly dict lists
    cdef readonly Py_ssize_t entry_count, long_lists
    cdef Py_ssize_t _chunk_size

    cpdef Py_ssize_t count(self, term) except -1
    cpdef void add(self, dict entries) except *

    @cython.locals(chunks=Chunks)
    cdef void _add_entry(self, term, entry) except *

    @cython.locals(chunks=Chunks, lowest=int64_t)
    cpdef void remove(self, int64_t id_, terms) except *


@cython.locals(number_at=cython.p_double, id_at=Integers, low=Py_ssize_t, high=Py_ssize_t, middle=Py_ssize_t)
cdef Py_ssize_t _pairs_below(numbers, ids, double number, int64_t id_) except -1


cdef class PairChunks:
    cdef readonly list number_chunks, id_chunks
    cdef object _first_numbers, _first_ids
    cdef Py_ssize_t _chunk_size

    cpdef Py_ssize_t chunk_of(self, double number, int64_t id_) except -1

    @cython.locals(chunk=Py_ssize_t, position=Py_ssize_t, half=Py_ssize_t)
    cpdef void add(self, number, id_) except *

    @cython.locals(chunk=Py_ssize_t, position=Py_ssize_t)
    cpdef void remove(self, number, id_) except *

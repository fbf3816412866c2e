# The C types of `counting_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t, uint8_t, uint64_t

from shoal.node.modules.native cimport array_casts
from shoal.node.modules.probabilistic.native cimport block_loops
from shoal.node.modules.probabilistic.native.block_loops cimport Block

ctypedef const uint8_t* Input
ctypedef uint8_t* Output
ctypedef int64_t* Totals

cdef Py_ssize_t _VALUE_OVERHEAD, _NAME_OVERHEAD
cdef uint64_t _UINT32_MAX, _UINT64_MAX, _GOLDEN, _FIRST_MIX, _SECOND_MIX, _FINGERPRINT_SEED
cdef double _SMALLEST_CHANCE, _LARGEST_TERM


cdef Py_ssize_t _cell(bytes item, Py_ssize_t row, Py_ssize_t width) except -1


cdef class CountMin:
    cdef readonly Block counters
    cdef readonly Py_ssize_t width, depth
    cdef public uint64_t total

    @cython.locals(least=uint64_t, row=Py_ssize_t)
    cpdef int64_t count(self, bytes item) except -1

    @cython.locals(least=uint64_t, row=Py_ssize_t, cell=Py_ssize_t, count=uint64_t)
    cpdef int64_t add(self, bytes item, uint64_t amount) except -1

    @cython.locals(result=Block, source=Block, start=Py_ssize_t, index=Py_ssize_t, used=list, factors=list)
    cpdef bint set_to_sum(self, list sources, list weights) except -1


@cython.locals(
    source=Block, cells=Py_ssize_t, cell=Py_ssize_t, index=Py_ssize_t, totals=Totals, weight=int64_t,
    count=int64_t, page=bytearray, data=Input, out=Output, place=int,
)
cdef bint _sum_page(Block result, Py_ssize_t start, list sources, list weights) except -1

cdef bytearray _checked(bytearray page, Py_ssize_t cells)


cdef class HeavyKeeper:
    cdef readonly Block buckets, heap
    cdef readonly Py_ssize_t width, depth
    cdef readonly double decay
    cdef public list names
    cdef public Py_ssize_t name_bytes
    cdef public uint64_t draws

    @cython.locals(fingerprint=uint64_t, most=uint64_t, row=Py_ssize_t, cell=Py_ssize_t)
    cpdef int64_t count(self, bytes item) except -1

    @cython.locals(fingerprint=uint64_t, most=uint64_t, row=Py_ssize_t, entry=Py_ssize_t)
    cpdef bytes add(self, bytes item, uint64_t amount)

    @cython.locals(count=uint64_t, chance=double)
    cdef uint64_t _add_to_bucket(self, Py_ssize_t cell, uint64_t fingerprint, uint64_t amount) except? 0

    @cython.locals(state=uint64_t)
    cdef double _draw(self) noexcept

    @cython.locals(
        entry=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t, at=Py_ssize_t, low=uint8_t, page=bytearray,
        data=Input,
    )
    cdef Py_ssize_t _entry_of(self, bytes item, uint64_t fingerprint) except -2

    @cython.locals(heap=Block, names=list, entry=Py_ssize_t, child=Py_ssize_t, below=uint64_t)
    cdef void _sink(self, Py_ssize_t start, uint64_t fingerprint, uint64_t count) except *

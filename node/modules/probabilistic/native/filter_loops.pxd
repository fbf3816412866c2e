# The C types of `filter_loops.py`.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from shoal.node.modules.probabilistic.native cimport block_loops
from shoal.node.modules.probabilistic.native.block_loops cimport Block

ctypedef const uint8_t* Input
ctypedef uint8_t* Output

cdef Py_ssize_t _VALUE_OVERHEAD, _CACHED_BYTES
cdef uint64_t _UINT64_MAX, _SHORT_HASH_SEED, _LONG_HASH_SEED, _FINGERPRINT_MIX
cdef int _LONG_HASHES, _PRESENT, _ADDED, _FULL


@cython.final
cdef class Layer(Block):
    cdef readonly uint64_t capacity, count
    cdef readonly double error
    cdef readonly int hashes
    cdef readonly uint8_t exponent, spare_bits
    cdef public Layer older

    @cython.locals(one=uint64_t)
    cdef uint64_t _modulus(self) noexcept

    @cython.locals(
        modulus=uint64_t, bit=uint64_t, found=int, pages=list, last=bytearray, index=Py_ssize_t,
        page=bytearray, data=Input, done=int,
    )
    cdef int _probe(self, uint64_t hashed, uint64_t step, bint stops_early) except? 0

    @cython.locals(modulus=uint64_t, bit=uint64_t, page=bytearray, data=Output, _=int)
    cdef int _set(self, uint64_t hashed, uint64_t step) except -1


cdef bint _any_has(Layer layer, uint64_t hashed, uint64_t step) except -1


cdef class Bloom:
    cdef readonly Layer newest
    cdef readonly uint32_t options, expansion

    @cython.locals(layer=Layer, total=Py_ssize_t)
    cpdef Py_ssize_t memory_bytes(self) except -1

    @cython.locals(hashed=uint64_t)
    cpdef bint contains(self, bytes item) except -1

    @cython.locals(hashed=uint64_t, step=uint64_t, layer=Layer, total=int64_t, bits=int)
    cpdef tuple look_up(self, bytes item)

    @cython.locals(hashed=uint64_t, step=uint64_t, layer=Layer)
    cpdef int add(self, bytes item) except -1

    @cython.locals(layer=Layer, count=uint64_t)
    cpdef list add_few(self, tuple items, uint64_t max_writes)

    @cython.locals(is_long=bint)
    cdef uint64_t _hash(self, bytes item) except? 0
    cdef uint64_t _step(self, bytes item, uint64_t hashed) except? 0


cdef uint64_t _other_bucket(uint64_t bucket, int fingerprint) noexcept


@cython.final
cdef class Table(Block):
    cdef readonly Py_ssize_t buckets, bucket_size

    cdef Py_ssize_t _start(self, uint64_t bucket) noexcept

    @cython.locals(start=Py_ssize_t, end=Py_ssize_t, at=Py_ssize_t, count=int)
    cdef int _count(self, uint64_t bucket, int fingerprint) except -1

    @cython.locals(start=Py_ssize_t, at=Py_ssize_t)
    cdef bint _replace(self, uint64_t bucket, int old, int new) except -1

    @cython.locals(page=bytearray, offset=Py_ssize_t, place=Py_ssize_t)
    cdef Py_ssize_t _find(self, Py_ssize_t at, Py_ssize_t end, int byte) except -1

    @cython.locals(other=uint64_t)
    cdef bint _put(self, uint64_t bucket, int fingerprint) except -1

    @cython.locals(other=uint64_t)
    cdef bint _remove(self, uint64_t bucket, int fingerprint) except -1

    @cython.locals(at=Py_ssize_t, displaced=int)
    cdef int _swap(self, uint64_t bucket, int move, int fingerprint) except -1

    @cython.locals(move=int)
    cdef bint _push(self, uint64_t bucket, int fingerprint, int moves) except -1


cdef class Cuckoo:
    cdef public tuple tables
    cdef readonly int64_t items, deletes
    cdef readonly int max_iterations, expansion

    @cython.locals(table=Table, total=Py_ssize_t)
    cpdef Py_ssize_t memory_bytes(self) except -1

    @cython.locals(bucket=uint64_t, fingerprint=int, count=int, table=Table)
    cpdef int count(self, bytes item) except -1

    @cython.locals(bucket=uint64_t, fingerprint=int, index=Py_ssize_t, table=Table)
    cpdef int add(self, bytes item) except -1

    @cython.locals(bucket=uint64_t, index=Py_ssize_t, table=Table)
    cpdef bint delete(self, bytes item) except -1

    @cython.locals(table=Table, older=Table, is_empty=bint, at=Py_ssize_t, before=Py_ssize_t)
    cdef bint _drain(self, Py_ssize_t index) except -1

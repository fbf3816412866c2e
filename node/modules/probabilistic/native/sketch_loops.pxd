# The C types of `sketch_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

ctypedef const uint8_t* Input
ctypedef uint8_t* Output

cdef Py_ssize_t _PAGE_SHIFT, _IN_PAGE, _BLOCK_OVERHEAD, _VALUE_OVERHEAD, _NAME_OVERHEAD
cdef bytearray _ZEROS
cdef list _NO_PAGES
cdef uint64_t _UINT32_MAX, _UINT64_MAX, _MULTIPLIER_32, _MULTIPLIER_64, _GOLDEN, _FIRST_MIX, _SECOND_MIX
cdef uint64_t _SHORT_HASH_SEED, _FINGERPRINT_SEED
cdef double _SMALLEST_CHANCE, _LARGEST_TERM
cdef int _LONG_HASHES, _PRESENT, _ADDED, _FULL


@cython.locals(data=Input, size=size_t, at=size_t, state=uint64_t, word=uint64_t, byte=uint64_t)
cdef uint64_t _murmur_32(bytes item, uint64_t seed) except? 0


@cython.locals(data=Input, size=size_t, at=size_t, state=uint64_t, word=uint64_t, byte=uint64_t)
cdef uint64_t _murmur_64(bytes item, uint64_t seed) except? 0


cdef class Block:
    cdef readonly Py_ssize_t size
    cdef bytearray _last, _owned
    cdef list _pages

    cpdef void copy_from(self, Block other) except *
    cpdef bytes read(self, Py_ssize_t start, Py_ssize_t size)
    cpdef void write(self, Py_ssize_t start, bytes data) except *

    @cython.locals(page=bytearray)
    cpdef Py_ssize_t next_used(self, Py_ssize_t at) except -1

    @cython.final
    cdef inline Py_ssize_t _memory_bytes(self) noexcept

    @cython.final
    @cython.locals(index=Py_ssize_t)
    cdef inline bytearray _page(self, Py_ssize_t at)

    @cython.final
    @cython.locals(index=Py_ssize_t)
    cdef inline bytearray _own_page(self, Py_ssize_t at)

    @cython.final
    cdef inline int _byte(self, Py_ssize_t at) except -1

    @cython.final
    cdef inline int _set_byte(self, Py_ssize_t at, uint8_t byte) except -1

    @cython.locals(page=bytearray, at=Py_ssize_t, word=uint64_t, place=int, byte=uint64_t)
    cpdef uint64_t word(self, Py_ssize_t index) except? 0xFFFFFFFFFF

    @cython.locals(page=bytearray, at=Py_ssize_t, place=int)
    cpdef int set_word(self, Py_ssize_t index, uint64_t word) except -1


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
        page=bytearray, data=Input, _=int,
    )
    cdef bint _has(self, uint64_t hashed, uint64_t step, bint stops_early) except -1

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

    @cython.locals(hashed=uint64_t, step=uint64_t, layer=Layer)
    cpdef int add(self, bytes item) except -1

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


@cython.locals(source=Block, cell=Py_ssize_t, index=Py_ssize_t, total=int64_t, weight=int64_t, count=int64_t)
cdef bint _sum_page(Block result, Py_ssize_t start, list sources, list weights) except -1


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

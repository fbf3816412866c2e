# The C types of `block_loops.py`.

cimport cython
from libc.stdint cimport uint8_t, uint64_t

ctypedef const uint8_t* Input

cdef Py_ssize_t _PAGE_SHIFT, _IN_PAGE, _BLOCK_OVERHEAD
cdef bytearray _ZEROS
cdef list _NO_PAGES
cdef uint64_t _UINT32_MAX, _UINT64_MAX, _MULTIPLIER_32, _MULTIPLIER_64


@cython.locals(highest=uint64_t)
cdef uint64_t _word_at(Input data, size_t at) noexcept


@cython.locals(word=uint64_t, at=Py_ssize_t)
cdef uint64_t _tail(Input data, Py_ssize_t start, Py_ssize_t end) noexcept


@cython.locals(data=Input, size=size_t, at=size_t, state=uint64_t, word=uint64_t, whole=size_t)
cdef uint64_t murmur_32(bytes item, uint64_t seed) except? 0


@cython.locals(data=Input, size=size_t, at=size_t, state=uint64_t, word=uint64_t, whole=size_t)
cdef uint64_t murmur_64(bytes item, uint64_t seed) except? 0


cdef class Block:
    cdef readonly Py_ssize_t size
    cdef bytearray _last, _owned
    cdef list _pages

    cpdef void copy_from(self, Block other) except *
    cpdef bytes read(self, Py_ssize_t start, Py_ssize_t size)
    cpdef void write(self, Py_ssize_t start, bytes data) except *

    @cython.locals(page=bytearray)
    cpdef Py_ssize_t next_used(self, Py_ssize_t at) except -1

    cdef Py_ssize_t _memory_bytes(self) noexcept

    @cython.locals(index=Py_ssize_t)
    cdef bytearray _page(self, Py_ssize_t at)

    @cython.locals(index=Py_ssize_t)
    cdef bytearray _own_page(self, Py_ssize_t at)

    cdef int _byte(self, Py_ssize_t at) except -1

    cdef int _set_byte(self, Py_ssize_t at, uint8_t byte) except -1

    @cython.locals(page=bytearray)
    cpdef uint64_t word(self, Py_ssize_t index) except? 0xFFFFFFFFFF

    @cython.locals(page=bytearray, at=Py_ssize_t, data=cython.p_uchar, place=int)
    cpdef int set_word(self, Py_ssize_t index, uint64_t word) except -1


@cython.locals(at=Py_ssize_t)
cdef Py_ssize_t _word_start(bytearray page, Py_ssize_t index) except -1

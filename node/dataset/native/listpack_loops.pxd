# The C types of `algorithms/listpack_loops.py`.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

ctypedef const uint8_t* Input

cdef int _HEADER_BYTES, _END, _COUNT_UNKNOWN, _DELETED, _SAME_FIELDS
cdef int _SHORT_TEXT, _INTEGER_13_BITS, _TEXT, _LONG_TEXT, _INTEGER_64_BITS
cdef uint64_t _UINT64_MAX


@cython.locals(data=Input)
cpdef tuple integer_at(packed, Py_ssize_t at)


@cython.locals(data=Input)
cpdef tuple text_at(packed, Py_ssize_t at)


@cython.locals(data=Input, at=Py_ssize_t, end=Py_ssize_t, following=Py_ssize_t, found=list)
cpdef list elements(bytes blob)

cdef Py_ssize_t _checked_end(Input data, Py_ssize_t size) except -1


@cython.locals(size=int64_t, width=int)
cdef Py_ssize_t _checked_following(Input data, Py_ssize_t at, Py_ssize_t end) except -1


@cython.locals(count=int64_t)
cdef object _check_count(Input data, int64_t found)


@cython.locals(number=int64_t, index=Py_ssize_t)
cdef int64_t _unsigned(Input data, Py_ssize_t at, int width) noexcept

cdef bint _is_text(int first) noexcept
cdef int _head_bytes(int first) noexcept


@cython.locals(first=int)
cdef int64_t _size(Input data, Py_ssize_t at) noexcept


@cython.locals(width=int)
cdef int _back_length_bytes(int64_t size) noexcept


@cython.locals(index=Py_ssize_t)
cdef bint _is_back_length(Input data, Py_ssize_t at, int64_t size, int width) noexcept


@cython.locals(size=int64_t)
cdef Py_ssize_t _following(Input data, Py_ssize_t at) noexcept


@cython.locals(first=int, number=int64_t, last=Py_ssize_t, index=Py_ssize_t)
cdef int64_t _integer(Input data, Py_ssize_t at) noexcept


@cython.locals(first=int, text=bytes)
cdef bytes _text(Input data, Py_ssize_t at)


@cython.locals(data=Input)
cpdef object id_at(bytearray packed, Py_ssize_t offset, first_id)


@cython.locals(high=object)
cdef object _id(Input data, Py_ssize_t offset, uint64_t first_ms, uint64_t first_sequence)

cdef uint64_t _part(Input data, Py_ssize_t at, uint64_t base) noexcept


@cython.locals(
    data=Input, first_ms=uint64_t, first_sequence=uint64_t, wanted_ms=uint64_t, wanted_sequence=uint64_t,
    ms=uint64_t, sequence=uint64_t, low=Py_ssize_t, high=Py_ssize_t, middle=Py_ssize_t, at=Py_ssize_t,
)
cpdef Py_ssize_t count_before(bytearray packed, offsets, first_id, entry_id) except -1


@cython.locals(
    data=Input, first_ms=uint64_t, first_sequence=uint64_t, offset=Py_ssize_t, at=Py_ssize_t, found=list,
    pairs=list, _=int64_t,
)
cpdef list entries_at(bytearray packed, offsets, first_id, tuple fields)


@cython.final
cdef class _Walk:
    cdef Input data
    cdef Py_ssize_t at, end, count

    @cython.locals(at=Py_ssize_t)
    cdef Py_ssize_t skip(self) except -1

    @cython.locals(at=Py_ssize_t)
    cdef int64_t integer(self) except? -1

    @cython.locals(number=int64_t)
    cdef int64_t size(self) except -1


@cython.locals(
    walk=_Walk, live=int64_t, deleted=int64_t, width=int64_t, entries=int64_t, more_elements=int64_t,
    first_ms=uint64_t, first_sequence=uint64_t, last_ms=uint64_t, last_sequence=uint64_t, ms=uint64_t,
    sequence=uint64_t, start=Py_ssize_t, offset=Py_ssize_t, before=Py_ssize_t, flags=int64_t, texts=int64_t,
    own_elements=int64_t, is_valid=bint, is_later=bint, is_first=bint, offsets=list, high=object, _=int64_t,
)
cpdef tuple index_node(bytes blob, first_id)

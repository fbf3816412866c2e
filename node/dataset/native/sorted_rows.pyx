"""Puts members into the order of a sorted set, without a tuple or a search for each."""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.string cimport memcmp, memcpy

from shoal.node.dataset.native.btree cimport pace
from shoal.node.dataset.native.btree_items cimport as_bytes
from shoal.node.resp.native.buffer cimport Slice, slice_of


@cython.final
cdef class Rows:
    def __cinit__(self):
        self._members = []

    def __dealloc__(self):
        PyMem_Free(self.rows)

    cdef int append(self, bytes member, double score) except -1:
        if self.size == self._capacity:
            _reserve(self, self.size + self.size // 2 + 32)
        self._members.append(member)
        self.rows[self.size] = Row(score, <PyObject*>member)
        self.size += 1
        return 0

    cdef int sort(self) except -1:
        _reserve(self, self.size + self.size // 2 + 1)  # a merge uses the rest
        return _sort(self.rows, self.size, self.rows + self.size)


cdef Rows sorted_rows(scores):
    cdef Rows rows = Rows.__new__(Rows)
    for member, score in scores.items():
        rows.append(as_bytes(member), score)
        pace(rows.size)
    rows.sort()
    return rows


cdef int _reserve(Rows rows, Py_ssize_t capacity) except -1:
    if capacity <= rows._capacity:
        return 0
    cdef Row* moved = <Row*>PyMem_Realloc(rows.rows, capacity * sizeof(Row))
    if moved is NULL:
        raise MemoryError
    rows.rows = moved
    rows._capacity = capacity
    return 0


cdef int _sort(Row* rows, Py_ssize_t size, Row* spare) except -1:
    """A merge sort. Unlike `qsort`, it lets other threads run, and it is linear for sorted rows."""
    cdef Py_ssize_t half = size // 2, left = 0, right = half
    cdef bint takes_right
    if size < 2:
        return 0
    _sort(rows, half, spare)
    _sort(rows + half, size - half, spare)
    if not _is_less(rows + half, rows + half - 1):
        return 0
    memcpy(spare, rows, half * sizeof(Row))
    while left < half and right < size:
        takes_right = _is_less(rows + right, spare + left)
        rows[left + right - half] = (rows + right if takes_right else spare + left)[0]
        left += not takes_right
        right += takes_right
        if (left + right) % 1024 == 1023:  # saves most calls
            pace(left + right)
    memcpy(rows + left + right - half, spare + left, (half - left) * sizeof(Row))
    return 0


cdef inline bint _is_less(const Row* one, const Row* other) noexcept:
    if one.score != other.score:
        return one.score < other.score
    cdef Slice first = slice_of(<bytes>one.member), second = slice_of(<bytes>other.member)
    cdef int order = memcmp(first.data, second.data, min(first.size, second.size))
    return order < 0 if order else first.size < second.size

"""Puts members into the order of a sorted set, without a tuple or a search for each."""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.string cimport memcmp, memcpy

from shoal.node.dataset.native.btree cimport pace
from shoal.node.dataset.native.btree_items cimport as_bytes
from shoal.node.resp.native.buffer cimport Slice, slice_of


@cython.final
cdef class Rows:
    def __cinit__(self, scores):
        cdef Py_ssize_t size = len(scores.values())
        self._members = []
        self.rows = <Row*>PyMem_Malloc((size + size // 2) * sizeof(Row))  # a merge uses the rest
        if self.rows is NULL:
            raise MemoryError
        for member, score in scores.items():
            if self.size == size:
                raise ValueError("a mapping has more items than its length")
            text = as_bytes(member)
            self._members.append(text)
            self.rows[self.size] = Row(score, <PyObject*>text)
            self.size += 1
            pace(self.size)
        _sort(self.rows, self.size, self.rows + self.size)

    def __dealloc__(self):
        PyMem_Free(self.rows)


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
        left, right = left + (not takes_right), right + takes_right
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

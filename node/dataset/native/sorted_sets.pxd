cimport cython

from shoal.node.dataset.native.btree cimport Ranks, Tree
from shoal.node.resp.native.buffer cimport Slice


cdef struct Lookup:
    # The result of `look_up`. Valid until the set changes.
    Slice member
    bint exists
    double score  # if it exists
    double member_hash  # if the set has an index
    Py_ssize_t position  # in the index if there is one, else in the order


cdef struct ScoreBound:
    double score
    bint is_open


@cython.final
cdef class SortedSet:
    cdef Tree ordered, index

    cdef bint fill(self, const Slice* members, const double* scores, Py_ssize_t count) except -1
    cdef int look_up(self, Slice member, Lookup* found) except -1
    cdef Py_ssize_t rank_of(self, const Lookup* found) noexcept
    cdef Ranks ranks_within(self, ScoreBound low, ScoreBound high) noexcept
    cdef Py_ssize_t rank_of_text(self, Slice text, bint after) except -1
    cdef int store(self, const Lookup* found, double score) except -1
    cdef int delete(self, const Lookup* found) except -1
    cdef int drop(self, Ranks ranks) except -1

    cdef int _drop_most(self, Py_ssize_t first, Py_ssize_t stop) except -1
    cdef Ranks _checked(self, ranks) except *


cdef SortedSet as_sorted_set(found)

cimport cython

from shoal.node.dataset.native.btree cimport Ranks, Tree
from shoal.node.dataset.native.sorted_rows cimport Rows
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


cdef struct Trees:
    Tree order, index


cdef enum:
    LARGE_MARK = -1


cdef struct Large:
    Trees* trees
    Py_ssize_t mark  # where a `Tree` has its size


cdef union Storage:
    # 16 bytes, which keeps the Python object at 32. All zeros is an empty set.
    Tree small  # the order of a set without an index
    Large large


@cython.final
cdef class SortedSet:
    # It has no cdef methods, because they would add a pointer to every instance.
    cdef Storage storage


cdef SortedSet as_sorted_set(found)
cdef SortedSet of_rows(Rows rows)
cdef bint fill(SortedSet value, const Slice* members, const double* scores, Py_ssize_t count) except -1
cdef int look_up(SortedSet value, Slice member, Lookup* found) except -1
cdef Py_ssize_t rank_of(SortedSet value, const Lookup* found) noexcept
cdef Ranks ranks_within(SortedSet value, ScoreBound low, ScoreBound high) noexcept
cdef Py_ssize_t rank_of_text(SortedSet value, Slice text, bint after) except -1
cdef int store(SortedSet value, const Lookup* found, double score) except -1
cdef int delete(SortedSet value, const Lookup* found) except -1
cdef int drop(SortedSet value, Ranks ranks) except -1


cdef inline bint has_trees(SortedSet value) noexcept:
    return value.storage.large.mark == LARGE_MARK


cdef inline Tree* order_of(SortedSet value) noexcept:
    """The members by score. The pointer is valid until the set changes."""
    return &value.storage.large.trees.order if has_trees(value) else &value.storage.small

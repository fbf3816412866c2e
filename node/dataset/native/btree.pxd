# A sequence of items with cheap copies. `btree.pyx` explains the layout.

from shoal.node.dataset.native.btree_items cimport Item
from shoal.node.dataset.native.btree_nodes cimport Node
from shoal.node.resp.native.buffer cimport Slice


cdef struct Tree:
    # All zeros is an empty tree. Its owner calls `release`.
    Node* root
    Py_ssize_t size


cdef struct Cursor:
    # Valid until the tree changes, as are the items that it reads.
    const Tree* tree
    Py_ssize_t rank
    const Node* leaf  # NULL until the rank has been located
    int position


cdef struct Ranks:
    Py_ssize_t first, count
    int step  # 1 or -1


cdef enum Part:
    TEXT
    KEY
    KEY_AND_TEXT
    TEXT_AND_KEY


cdef Tree copy(const Tree* tree) noexcept
cdef void release(Tree* tree) noexcept
cdef list pieces(const Tree* tree)

cdef int read(Cursor* cursor, int step, Item* item) except -1
cdef Cursor bisect(const Tree* tree, const double* key, const Slice* text, bint after) noexcept
cdef Py_ssize_t find(const Tree* tree, Slice text, Ranks ranks) except -2
cdef object iterate(const Tree* tree, Ranks ranks, Part part)
cdef int pace(Py_ssize_t done) except -1

cdef int unshare(Tree* tree, Py_ssize_t rank) except -1
cdef int insert(Tree* tree, Py_ssize_t rank, const Item* item) except -1
cdef int replace(Tree* tree, Py_ssize_t rank, const Item* item) except -1
cdef int remove(Tree* tree, Py_ssize_t first, Py_ssize_t stop) except -1

cdef Py_ssize_t memory_bytes(const Tree* tree, bint with_long_texts) noexcept
cdef int check(const Tree* tree) except -1


cdef inline Cursor cursor_at(const Tree* tree, Py_ssize_t rank) noexcept:
    return Cursor(tree, rank, NULL, 0)


cdef inline int read_at(const Tree* tree, Py_ssize_t rank, Item* item) except -1:
    cdef Cursor cursor = cursor_at(tree, rank)
    return read(&cursor, 0, item)


cdef inline Ranks outermost(const Tree* tree, Py_ssize_t count, bint from_end) noexcept:
    """Up to `count` ranks, from one end inward."""
    count = max(0, min(count, tree.size))
    return Ranks(tree.size - 1, count, -1) if from_end else Ranks(0, count, 1)


cdef inline Ranks between(const Tree* tree, Py_ssize_t first, Py_ssize_t last) noexcept:
    """The existing ranks from `first` to `last`, inclusive. Negative ones count from the end."""
    first = max(first + tree.size, 0) if first < 0 else first
    last = last + tree.size if last < 0 else min(last, tree.size - 1)
    return Ranks(first, last + 1 - first, 1) if first <= last else Ranks(0, 0, 1)


cdef inline Py_ssize_t lowest(Ranks ranks) noexcept:
    return ranks.first if ranks.step > 0 else ranks.first + 1 - ranks.count

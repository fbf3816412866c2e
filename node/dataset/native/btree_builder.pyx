"""Builds a B-tree from items that come in order, which is several times as fast as inserting them.

Items collect in a draft with the capacity of the largest leaf. So each node is allocated once, at its final
size, and no item moves.
"""

cimport cython
from cpython.ref cimport Py_XINCREF

from shoal.node.dataset.native.btree cimport pace
from shoal.node.dataset.native.btree_items cimport FLAG_BITS, MAX_PACKED_BYTES, Packed, pack
from shoal.node.dataset.native.btree_nodes cimport (
    FULL_LEAF_BYTES, MAX_CHILDREN, MAX_ITEMS, _items, _release_contents, _slots, allocate, as_child, children,
    copy_part, offset_of, release_node
)
from shoal.node.resp.native.buffer cimport release, reserve


@cython.final
cdef class TreeBuilder:
    def __cinit__(self):
        self.draft = allocate(0, MAX_ITEMS, FULL_LEAF_BYTES + <int>MAX_PACKED_BYTES)
        if self.draft is NULL:
            raise MemoryError
        self.draft.count = 0

    def __dealloc__(self):
        cdef Node* node
        for node in (<Node**>self.nodes.data)[:self.nodes.size // sizeof(Node*)]:
            release_node(node)
        release(&self.nodes)
        release_node(self.draft)

    cdef int append(self, const Item* item) except -1:
        """Other threads may run meanwhile: see `pace`."""
        cdef Node* draft = self.draft
        if draft.count == MAX_ITEMS or offset_of(draft, draft.count) >= FULL_LEAF_BYTES:
            self._finish_leaf()
        cdef int start = offset_of(draft, draft.count)
        cdef Packed packed = pack(item, _items(draft) + start)
        _slots(draft)[draft.count] = (start + packed.size) << FLAG_BITS | packed.flags
        Py_XINCREF(item.shared)
        draft.count += 1
        self.size += 1
        return pace(self.size)

    cdef Tree finish(self) except *:
        """Return the tree, which the caller then owns, and start a new one."""
        if self.draft.count:
            self._finish_leaf()
        while <size_t>self.nodes.size > sizeof(Node*):
            self._add_level()
        cdef Tree tree = Tree(NULL, self.size)
        if self.size:
            tree.root = (<Node**>self.nodes.data)[0]
        self.nodes.size = self.size = 0
        return tree

    cdef int _finish_leaf(self) except -1:
        cdef Node** link = <Node**>reserve(&self.nodes, sizeof(Node*))
        link[0] = copy_part(self.draft, 0, self.draft.count)
        if link[0] is NULL:
            raise MemoryError
        self.nodes.size += sizeof(Node*)
        _release_contents(self.draft, 0, self.draft.count)
        self.draft.count = 0

    cdef int _add_level(self) except -1:
        """Replace the nodes by their parents."""
        cdef Node** nodes = <Node**>self.nodes.data
        cdef Py_ssize_t first = 0, parents = 0, count = self.nodes.size // sizeof(Node*)
        cdef Node* branch
        cdef int index
        while first < count:
            branch = allocate(nodes[first].height + 1, min(count - first, MAX_CHILDREN), 0)
            if branch is NULL:
                raise MemoryError
            for index in range(branch.count):
                children(branch)[index] = as_child(nodes[first + index])
                nodes[first + index] = NULL
            nodes[parents] = branch
            first += branch.count
            parents += 1
        self.nodes.size = parents * sizeof(Node*)

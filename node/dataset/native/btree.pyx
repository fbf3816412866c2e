"""A sequence of items in a counted B-tree, the basis of lists and sorted sets.

An item is a text and two numbers (`btree_items.pxd`). Leaves hold about 2 KB of packed items, and branches
know how many items each child has (`btree_nodes.pxd`). So reading, inserting and removing by rank take
O(log n), and a short sequence is a single allocation. If the caller keeps the items sorted, it can `bisect`.

A copy takes O(1), because it shares the root. A change first copies the shared nodes on its path.

A MemoryError leaves the items as they were. An insertion splits full nodes on its way down, and the tree is
valid after each split. A removal needs memory only to `unshare` its first and last item.
"""

cimport cython
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcmp, memcpy

from shoal.node.dataset.native.allocation cimport allocated
from shoal.node.dataset.native.btree_items cimport (
    MAX_PACKED_BYTES, Packed, has_text, key_in, pack, text_of, unpack
)
from shoal.node.dataset.native.btree_nodes cimport (
    FULL_LEAF_BYTES, Child, Weight, add_weight, allocate, as_child, capacity_of, children, copy_both,
    copy_part, first_key, insert_child, insert_item, is_full, items_before, make_room, max_count, offset_of,
    packed_at, release_node, remove_contents, should_join, weight_between, weight_of
)
from shoal.node.dataset.native.hash_index cimport prefetch_memory
from shoal.node.resp.native.buffer cimport parse_integer

from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.structures.long_calls import let_threads_run

cdef enum:
    BATCH_SIZE = 8192
    CACHE_LINE_BYTES = 64
    MAX_CACHED_SIZE = 4096  # a larger tree is unlikely to be in the CPU's cache
    SPARE_SHARE = 12  # branches, headers and spare capacity add about 1/12 to the items in the leaves


cdef Tree copy(const Tree* tree) noexcept:
    cdef Node* root = <Node*>tree.root
    if root is not NULL:
        root.references += 1
    return tree[0]


cdef void release(Tree* tree) noexcept:
    release_node(tree.root)
    tree[0] = Tree(NULL, 0)


@cython.final
@cython.internal
cdef class Subtree:
    """Keeps a node alive, as a copy of its tree would."""

    cdef Node* node

    def __dealloc__(self):
        release_node(self.node)


cdef list pieces(const Tree* tree):
    """See `ValueType.pieces`. Each is a branch with its leaves."""
    cdef list found = []
    if tree.root is not NULL:
        _add_pieces(<Node*>tree.root, found)
    return found


cdef int _add_pieces(Node* node, list found) except -1:
    cdef Subtree piece
    cdef int position
    if node.height > 1:
        for position in range(node.count):
            _add_pieces(children(node)[position].node, found)
    else:
        piece = Subtree.__new__(Subtree)
        piece.node = node
        node.references += 1
        found.append(piece)
    return 0


cdef inline int _require(bint is_in_range) except -1:
    if not is_in_range:
        raise IndexError("index out of range")
    return 0


# --- reading -----------------------------------------------------------------------------------------


cdef inline Child* _child_with(const Node* branch, Py_ssize_t size, Py_ssize_t* rank) noexcept:
    """Return the child that holds a rank, and make the rank relative to it. `size` gives the last child."""
    cdef Child* child = children(branch)
    cdef Py_ssize_t rest = rank[0]
    if rest < size // 2:
        while rest >= child.size:
            rest -= child.size
            child += 1
    else:
        child += branch.count - 1
        rest -= size - child.size
        while rest < 0:
            child -= 1
            rest += child.size
    rank[0] = rest
    return child


cdef int _locate(Cursor* cursor) except -1:
    cdef Child child = Child(<Node*>cursor.tree.root, cursor.tree.size, Weight(0, 0), 0)
    cdef Py_ssize_t rank = cursor.rank
    _require(0 <= rank < child.size)
    while child.node.height:
        child = _child_with(child.node, child.size, &rank)[0]
    cursor.leaf = child.node
    cursor.position = rank
    return 0


cdef int read(Cursor* cursor, int step, Item* item) except -1:
    """Read the item at the cursor, and then move the cursor by `step`."""
    if cursor.leaf is NULL or not 0 <= cursor.position < cursor.leaf.count:
        _locate(cursor)
    unpack(packed_at(cursor.leaf, cursor.position), item)
    cursor.position += step
    cursor.rank += step
    return 0


cdef Py_ssize_t find(const Tree* tree, Slice text, Ranks ranks) except -2:
    """Return the first of these ranks whose item has the text, or -1."""
    cdef Cursor cursor = cursor_at(tree, ranks.first)
    cdef Packed packed
    cdef int64_t number
    cdef bint is_integer = parse_integer(text, &number)
    cdef Py_ssize_t skipped, in_leaf
    while ranks.count > 0:
        _locate(&cursor)
        in_leaf = cursor.leaf.count - cursor.position if ranks.step > 0 else cursor.position + 1
        for skipped in range(min(in_leaf, ranks.count)):
            packed = packed_at(cursor.leaf, cursor.position + skipped * ranks.step)
            if has_text(packed, text, &number if is_integer else NULL):
                return cursor.rank + skipped * ranks.step
        cursor.rank += in_leaf * ranks.step
        ranks.count -= in_leaf
    return -1


cdef Cursor bisect(const Tree* tree, const double* key, const Slice* text, bint after) noexcept:
    """Skip the items that are less than (key, text), and with `after` also the equal ones.

    A key or text that is NULL is not compared.
    """
    cdef const Node* node = tree.root
    cdef Py_ssize_t rank = 0
    cdef int position
    if node is NULL:
        return cursor_at(tree, 0)
    while node.height:
        position = _bisect_node(node, 1, key, text, after) - 1
        rank += items_before(node, position)
        node = children(node)[position].node
        if tree.size > MAX_CACHED_SIZE:
            _prefetch(node)
    position = _bisect_node(node, 0, key, text, after)
    return Cursor(tree, rank + position, node, position)


cdef inline void _prefetch(const Node* node) noexcept:
    """Load a whole node at once. A binary search would wait for one cache line after another."""
    cdef size_t line
    for line in range(capacity_of(node) // CACHE_LINE_BYTES, 0, -1):
        prefetch_memory(<char*>node + line * CACHE_LINE_BYTES)


cdef inline int _bisect_node(
    const Node* node, int low, const double* key, const Slice* text, bint after
) noexcept:
    cdef int middle, high = node.count
    while low < high:
        middle = (low + high) // 2
        if _compare(node, middle, key, text) < after:
            low = middle + 1
        else:
            high = middle
    return low


cdef inline int _compare(const Node* node, int position, const double* key, const Slice* text) noexcept:
    """Compare an item, or the first item of a child. The result is negative if the item is less."""
    cdef double own_key
    if key is not NULL:
        own_key = children(node)[position].first_key if node.height else key_in(packed_at(node, position))
        if own_key != key[0]:
            return -1 if own_key < key[0] else 1
    return 0 if text is NULL else _compare_text(node, position, text[0])


cdef int _compare_text(const Node* node, int position, Slice text) noexcept:
    cdef Item item
    while node.height:
        node = children(node)[position].node
        position = 0
    unpack(packed_at(node, position), &item)
    cdef int order = memcmp(item.text.data, text.data, min(item.text.size, text.size))
    return order if order else (item.text.size > text.size) - (item.text.size < text.size)


cdef int pace(Py_ssize_t done) except -1:
    """Call this in each step of a long loop (`long_calls.py`). Python code may run and change any value."""
    if done % BATCH_SIZE == BATCH_SIZE - 1:
        let_threads_run()
    return 0


cdef object iterate(const Tree* tree, Ranks ranks, Part part):
    """Return a Python iterator. It reads a copy, so the tree may change meanwhile."""
    cdef TreeIterator iterator = TreeIterator.__new__(TreeIterator)
    iterator.tree = copy(tree)
    iterator.cursor = cursor_at(&iterator.tree, ranks.first)
    iterator.remaining = ranks.count
    iterator.step = ranks.step
    iterator.part = part
    return iterator


@cython.final
cdef class TreeIterator:
    cdef Tree tree
    cdef Cursor cursor
    cdef Py_ssize_t remaining
    cdef int step
    cdef Part part

    def __dealloc__(self):
        release(&self.tree)

    def __iter__(self):
        return self

    def __next__(self):
        cdef Item item
        if self.remaining <= 0:
            raise StopIteration
        self.remaining -= 1
        pace(self.remaining)
        read(&self.cursor, self.step, &item)
        if self.part == TEXT:
            return text_of(&item)
        if self.part == KEY:
            return item.key
        if self.part == KEY_AND_TEXT:
            return item.key, text_of(&item)
        return text_of(&item), item.key


# --- inserting ---------------------------------------------------------------------------------------


cdef inline int _unshare_node(Node** link) except -1:
    if link[0].references == 1:
        return 0
    cdef Node* own = copy_part(link[0], 0, link[0].count)
    if own is NULL:
        raise MemoryError
    release_node(link[0])
    link[0] = own
    return 0


cdef int insert(Tree* tree, Py_ssize_t rank, const Item* item) except -1:
    """Insert before a rank, or append. The new item is not shared with any copy."""
    cdef uint8_t[MAX_PACKED_BYTES] space
    cdef Packed packed = pack(item, space)
    _require(0 <= rank <= tree.size)
    if tree.root is NULL:
        tree.root = _new_root(0, packed.size)
        insert_item(tree.root, 0, packed)
    else:
        if is_full(tree.root):
            _add_level(tree)
        _insert(&tree.root, tree.size, rank, packed)
    tree.size += 1
    return 0


cdef Node* _new_root(int height, int item_bytes) except NULL:
    """Return an empty node with room for one item or child."""
    cdef Node* root = allocate(height, 1, item_bytes)
    if root is NULL:
        raise MemoryError
    root.count = root.item_bytes = 0
    return root


cdef int _add_level(Tree* tree) except -1:
    cdef Node* root = _new_root(tree.root.height + 1, 0)
    insert_child(root, 0, tree.root)
    tree.root = root
    return 0


cdef int _insert(Node** link, Py_ssize_t size, Py_ssize_t rank, Packed packed) except -1:
    """Insert below a node that is not full."""
    _unshare_node(link)
    if not link[0].height:
        if not make_room(link, packed.size):
            raise MemoryError
        insert_item(link[0], rank, packed)
        return 0
    cdef Py_ssize_t inner_rank = rank
    cdef Child* child = _child_with(link[0], size, &inner_rank)
    if is_full(child.node):
        _split(link, child - children(link[0]), _split_position(child, inner_rank))
        inner_rank = rank
        child = _child_with(link[0], size, &inner_rank)
    _insert(&child.node, child.size, inner_rank, packed)
    child.size += 1
    add_weight(&child.weight, weight_of(packed), 1)
    if inner_rank == 0:
        child.first_key = key_in(packed)
    return 0


cdef int _split_position(const Child* child, Py_ssize_t rank) noexcept:
    """Choose where to split a full node, so that the part with this rank is not full."""
    cdef const Node* node = child.node
    cdef int position = 1
    if node.height:
        return node.count // 2
    if rank == 0 or rank == node.count:  # more insertions at this end are likely, so the rest can stay full
        return 1 if rank == 0 else node.count - 1
    while 2 * (offset_of(node, position + 1) + position + 1) <= node.item_bytes + node.count:
        position += 1
    return position


cdef int _split(Node** link, int index, int position) except -1:
    """Replace a child of a branch by its parts before and from `position`."""
    cdef Node* full = children(link[0])[index].node
    cdef Node* left = copy_part(full, 0, position)
    cdef Node* right = copy_part(full, position, full.count)
    if left is NULL or right is NULL or not make_room(link, 0):
        release_node(left)
        release_node(right)
        raise MemoryError
    release_node(full)
    children(link[0])[index] = as_child(left)
    insert_child(link[0], index + 1, right)
    return 0


# --- removing ----------------------------------------------------------------------------------------


cdef int unshare(Tree* tree, Py_ssize_t rank) except -1:
    """Copy the shared nodes above an item. Then removing it cannot fail, even after insertions."""
    _require(0 <= rank < tree.size)
    _unshare_node(&tree.root)
    cdef Child top = Child(tree.root, tree.size, Weight(0, 0), 0)
    cdef Child* child = &top
    while child.node.height:
        child = _child_with(child.node, child.size, &rank)
        _unshare_node(&child.node)
    return 0


cdef int replace(Tree* tree, Py_ssize_t rank, const Item* item) except -1:
    """An item of the same size and key is overwritten in place, because then no branch changes."""
    cdef uint8_t[MAX_PACKED_BYTES] space
    cdef Cursor cursor = cursor_at(tree, rank)
    unshare(tree, rank)
    _locate(&cursor)
    cdef Packed old = packed_at(cursor.leaf, cursor.position), packed = pack(item, space)
    if packed.size == old.size and packed.flags == old.flags and item.key == key_in(old) and not item.shared:
        memcpy(<uint8_t*>old.data, packed.data, packed.size)
        return 0
    insert(tree, rank, item)
    return remove(tree, rank + 1, rank + 2)


cdef int remove(Tree* tree, Py_ssize_t first, Py_ssize_t stop) except -1:
    """Remove the ranks in `[first, stop)`."""
    cdef Node* root
    _require(0 <= first <= stop <= tree.size)
    if stop - first == tree.size:
        release(tree)
    elif first < stop:
        unshare(tree, first)
        if stop - 1 > first:
            unshare(tree, stop - 1)
        _remove(&tree.root, tree.size, first, stop - first)
        tree.size -= stop - first
        while tree.root.height and tree.root.count == 1:
            root = tree.root
            tree.root = children(root).node
            tree.root.references += 1
            release_node(root)
    return 0


cdef Weight _remove(Node** link, Py_ssize_t size, Py_ssize_t first, Py_ssize_t count) noexcept:
    """Remove some of the items below a node, but not all. Returns their weight."""
    cdef Weight weight, total = Weight(0, 0)
    if not link[0].height:
        weight = weight_between(link[0], first, first + count)
        remove_contents(link, first, first + count)
        return weight
    cdef int start = _child_with(link[0], size, &first) - children(link[0]), index = start
    cdef Py_ssize_t removed
    cdef Child* child
    while count:
        child = children(link[0]) + index
        removed = min(count, child.size - first)
        if removed == child.size:
            weight = child.weight
            remove_contents(link, index, index + 1)
        else:
            weight = _remove(&child.node, child.size, first, removed)
            add_weight(&child.weight, weight, -1)
            child.size -= removed
            if first == 0:
                child.first_key = first_key(child.node)
            index += 1
        add_weight(&total, weight, 1)
        count -= removed
        first = 0
    for index in range(min(index, link[0].count - 1), max(start - 1, 0), -1):
        _join_with_previous(link, index)
    return total


cdef inline void _join_with_previous(Node** link, int index) noexcept:
    """Join two children of a branch if they are small and there is memory."""
    cdef Child* pair = children(link[0]) + index - 1
    cdef Node* both = NULL
    if should_join(pair[0].node, pair[1].node):
        both = copy_both(pair[0].node, pair[1].node)
    if both is not NULL:
        release_node(pair[0].node)
        pair[0] = as_child(both)
        remove_contents(link, index, index + 1)


# --- inspecting --------------------------------------------------------------------------------------


cdef Py_ssize_t memory_bytes(const Tree* tree, bint with_long_texts) noexcept:
    """Reads only the root."""
    if tree.root is NULL:
        return 0
    cdef Weight weight = weight_between(tree.root, 0, tree.root.count)
    cdef Py_ssize_t outside = weight.long_texts if with_long_texts else 0
    if tree.root.height:
        return weight.in_leaves + weight.in_leaves // SPARE_SHARE + outside
    return allocated(capacity_of(tree.root)) + outside


cdef int check(const Tree* tree) except -1:
    """Raise InvariantError if an invariant is broken."""
    cdef Tree stable = copy(tree)
    try:
        size = 0 if stable.root is NULL else _check_node(stable.root)
        ensure(size == stable.size, "the size of a tree is the number of its items")
    finally:
        release(&stable)
    return 0


cdef Py_ssize_t _check_node(const Node* node) except -1:
    """Returns the number of items."""
    cdef int position, valid = 0
    cdef Child child
    ensure(node.references and 0 < node.count <= max_count(node), "no node is unused, empty or overfull")
    if node.height:
        for child in children(node)[:node.count]:
            ensure(child.node.height == node.height - 1, "all leaves have the same depth")
            ensure(_check_node(child.node) == child.size, "the items of each child are counted")
            add_weight(&child.weight, as_child(child.node).weight, -1)
            ensure(child.weight.in_leaves == child.weight.long_texts == 0, "and so are their bytes")
            ensure(first_key(child.node) == child.first_key, "the first key of each child is known")
    else:
        ensure(node.item_bytes < FULL_LEAF_BYTES + <int>MAX_PACKED_BYTES, "nothing is added to a full leaf")
        for position in range(node.count):
            valid += 0 <= packed_at(node, position).size <= MAX_PACKED_BYTES
        ensure(valid == node.count, "each item ends shortly after the previous one")
        ensure(offset_of(node, node.count) == node.item_bytes, "the slots follow the last item")
    return items_before(node, node.count)

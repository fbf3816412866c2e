# The nodes of a B-tree (`btree.pyx`). Each is one allocation, which grows and shrinks with its contents.
#
# After its header, a branch has an array of children. A leaf has its packed items, and then one slot per item
# with the offset of the item's end and its flags.
#
# Only a node with one reference may be changed. A change can move it, so those functions take its `link`.

from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc
from cpython.ref cimport Py_XDECREF, Py_XINCREF
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove

from shoal.node.dataset.native.allocation cimport string_bytes
from shoal.node.dataset.native.btree_items cimport FLAG_BITS, IS_SHARED, Packed, key_in, shared_in

cdef enum:
    MAX_CHILDREN = 32
    MAX_ITEMS = 250
    FULL_LEAF_BYTES = 2048  # the last item that is added may exceed this


cdef struct Node:
    uint32_t references
    uint16_t item_bytes
    uint8_t count  # of items or children; never 0 in a tree
    uint8_t height  # 0 for a leaf


cdef struct Weight:
    # The memory of some items.
    Py_ssize_t in_leaves, long_texts


cdef struct Child:
    Node* node
    Py_ssize_t size  # the number of items below
    Weight weight  # of these items
    double first_key


# --- reading -----------------------------------------------------------------------------------------


cdef inline Child* children(const Node* branch) noexcept:
    return <Child*>(branch + 1)


cdef inline uint8_t* _items(const Node* leaf) noexcept:
    return <uint8_t*>(leaf + 1)


cdef inline uint16_t* _slots(const Node* leaf) noexcept:
    return <uint16_t*>(leaf + 1) + (leaf.item_bytes + 1) // 2


cdef inline int offset_of(const Node* node, int position) noexcept:
    """The bytes of the items before a position."""
    return _slots(node)[position - 1] >> FLAG_BITS if position and not node.height else 0


cdef inline Packed packed_at(const Node* leaf, int position) noexcept:
    cdef int start = offset_of(leaf, position), slot = _slots(leaf)[position]
    return Packed(_items(leaf) + start, (slot >> FLAG_BITS) - start, slot & ((1 << FLAG_BITS) - 1))


cdef inline double first_key(const Node* node) noexcept:
    return children(node).first_key if node.height else key_in(packed_at(node, 0))


cdef inline Py_ssize_t items_before(const Node* node, int position) noexcept:
    cdef Py_ssize_t index, total = 0
    if not node.height:
        return position
    for index in range(position):
        total += children(node)[index].size
    return total


cdef inline Weight weight_of(Packed packed) noexcept:
    return Weight(packed.size + sizeof(uint16_t), string_bytes(shared_in(packed)))


cdef inline void add_weight(Weight* total, Weight weight, int sign) noexcept:
    total.in_leaves += sign * weight.in_leaves
    total.long_texts += sign * weight.long_texts


cdef inline Weight weight_between(const Node* node, int first, int stop) noexcept:
    """The weight of the items, or of those below the children, in `[first, stop)`."""
    cdef Weight total = Weight(0, 0)
    cdef int position
    if node.height:
        for position in range(first, stop):
            add_weight(&total, children(node)[position].weight, 1)
        return total
    total.in_leaves = offset_of(node, stop) - offset_of(node, first) + (stop - first) * sizeof(uint16_t)
    if _has_long_texts(node, first, stop):
        for position in range(first, stop):
            total.long_texts += string_bytes(shared_in(packed_at(node, position)))
    return total


cdef inline bint _has_long_texts(const Node* leaf, int first, int stop) noexcept:
    cdef uint16_t slot, flags = 0
    for slot in _slots(leaf)[first:stop]:
        flags |= slot
    return flags & IS_SHARED != 0


cdef inline Child as_child(Node* node) noexcept:
    return Child(node, items_before(node, node.count), weight_between(node, 0, node.count), first_key(node))


cdef inline int max_count(const Node* node) noexcept:
    return MAX_CHILDREN if node.height else MAX_ITEMS


cdef inline bint is_full(const Node* node) noexcept:
    return node.count == max_count(node) or node.item_bytes >= FULL_LEAF_BYTES


cdef inline bint should_join(const Node* left, const Node* right) noexcept:
    """A joined node is at most two thirds full, so that it is not split again soon."""
    return (
        3 * (left.count + right.count) <= 2 * max_count(left)
        and 3 * (left.item_bytes + right.item_bytes) <= 2 * FULL_LEAF_BYTES
    )


# --- memory ------------------------------------------------------------------------------------------


cdef inline size_t _capacity_for(int height, int count, int item_bytes) noexcept:
    """Python's allocator has steps of 16 bytes up to 512. Beyond that, larger steps limit fragmentation."""
    cdef size_t size = sizeof(Node) + item_bytes + count * (sizeof(Child) if height else sizeof(uint16_t))
    return ((size - 1) | (15 if size <= 512 else 127)) + 1


cdef inline size_t capacity_of(const Node* node) noexcept:
    return _capacity_for(node.height, node.count, node.item_bytes)


cdef inline Node* allocate(int height, int count, int item_bytes) noexcept:
    """Return a node whose contents the caller must fill in, or NULL."""
    cdef Node* node = <Node*>PyMem_Malloc(_capacity_for(height, count, item_bytes))
    if node is not NULL:
        node[0] = Node(1, item_bytes, count, height)
    return node


cdef inline bint _resize(Node** link, size_t old_capacity, size_t capacity) noexcept:
    cdef Node* moved = link[0] if capacity == old_capacity else <Node*>PyMem_Realloc(link[0], capacity)
    if moved is not NULL:
        link[0] = moved
    return moved is not NULL


cdef inline bint make_room(Node** link, int item_bytes) noexcept:
    """Prepare for one more item or child. Returns False if there is no memory."""
    cdef Node* node = link[0]
    cdef size_t capacity = _capacity_for(node.height, node.count + 1, node.item_bytes + item_bytes)
    return _resize(link, capacity_of(node), capacity)


cdef inline void release_node(Node* node) noexcept:
    if node is not NULL:
        node.references -= 1
        if not node.references:
            _release_contents(node, 0, node.count)
            PyMem_Free(node)


cdef inline void _release_contents(Node* node, int first, int stop) noexcept:
    cdef int position
    for position in range(first, stop):
        if node.height:
            release_node(children(node)[position].node)
        else:
            Py_XDECREF(shared_in(packed_at(node, position)))


# --- copying: the result is NULL if there is no memory -----------------------------------------------


cdef inline Node* copy_part(const Node* node, int first, int stop) noexcept:
    cdef Node* part = allocate(node.height, stop - first, offset_of(node, stop) - offset_of(node, first))
    if part is not NULL:
        _copy_contents(part, 0, node, first, stop)
    return part


cdef inline Node* copy_both(const Node* left, const Node* right) noexcept:
    cdef Node* both = allocate(left.height, left.count + right.count, left.item_bytes + right.item_bytes)
    if both is not NULL:
        _copy_contents(both, 0, left, 0, left.count)
        _copy_contents(both, left.count, right, 0, right.count)
    return both


cdef inline void _copy_contents(Node* target, int at, const Node* source, int first, int stop) noexcept:
    cdef int position, start = offset_of(source, first), offset = offset_of(target, at)
    memcpy(_items(target) + offset, _items(source) + start, offset_of(source, stop) - start)
    for position in range(first, stop):
        if source.height:
            children(target)[at] = children(source)[position]
            children(target)[at].node.references += 1
        else:
            _slots(target)[at] = _slots(source)[position] + (offset << FLAG_BITS) - (start << FLAG_BITS)
            Py_XINCREF(shared_in(packed_at(source, position)))
        at += 1


# --- changing ----------------------------------------------------------------------------------------


cdef inline void insert_child(Node* branch, int position, Node* node) noexcept:
    """Call `make_room` first."""
    cdef Child* child = children(branch) + position
    memmove(child + 1, child, (branch.count - position) * sizeof(Child))
    child[0] = as_child(node)
    branch.count += 1


cdef inline void insert_item(Node* leaf, int position, Packed packed) noexcept:
    """Call `make_room` first."""
    cdef int start = offset_of(leaf, position), following_bytes = leaf.item_bytes - start
    cdef uint16_t* old_slots = _slots(leaf)
    leaf.item_bytes += packed.size
    cdef uint16_t* slots = _slots(leaf)
    _move_slots(slots + position + 1, old_slots + position, leaf.count - position, packed.size)
    slots[position] = (start + packed.size) << FLAG_BITS | packed.flags
    memmove(slots, old_slots, position * sizeof(uint16_t))
    memmove(_items(leaf) + start + packed.size, _items(leaf) + start, following_bytes)
    memcpy(_items(leaf) + start, packed.data, packed.size)
    leaf.count += 1
    Py_XINCREF(shared_in(packed))


cdef inline void remove_contents(Node** link, int first, int stop) noexcept:
    """Remove the items or children in `[first, stop)`."""
    cdef Node* node = link[0]
    cdef size_t old_capacity = capacity_of(node)
    _release_contents(node, first, stop)
    if node.height:
        memmove(children(node) + first, children(node) + stop, (node.count - stop) * sizeof(Child))
    else:
        _close_gap(node, first, stop)
    node.count -= stop - first
    _resize(link, old_capacity, capacity_of(node))  # without memory, it just stays larger


cdef inline void _close_gap(Node* leaf, int first, int stop) noexcept:
    cdef int start = offset_of(leaf, first), end = offset_of(leaf, stop)
    cdef uint16_t* old_slots = _slots(leaf)
    memmove(_items(leaf) + start, _items(leaf) + end, leaf.item_bytes - end)
    leaf.item_bytes -= end - start
    cdef uint16_t* slots = _slots(leaf)
    memmove(slots, old_slots, first * sizeof(uint16_t))
    _move_slots(slots + first, old_slots + stop, leaf.count - stop, start - end)


cdef inline void _move_slots(uint16_t* target, const uint16_t* source, size_t count, int distance) noexcept:
    """Move slots and add `distance` to their offsets. No slot overflows, so four share one addition."""
    cdef uint64_t four, change = <uint64_t>distance << FLAG_BITS
    cdef size_t index
    memmove(target, source, count * sizeof(uint16_t))
    for index in range(count // 4):
        memcpy(&four, target + 4 * index, sizeof(four))
        four += change * 0x0001000100010001ULL
        memcpy(target + 4 * index, &four, sizeof(four))
    for index in range(count - count % 4, count):
        target[index] += change

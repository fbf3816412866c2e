# Replies with a range of a list or sorted set.

from shoal.node.commands.native.call cimport MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall
from shoal.node.dataset.native.btree cimport Cursor, Ranks, Tree, cursor_at, read
from shoal.node.dataset.native.btree_items cimport Item
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_double

cdef enum Layout:
    TEXTS
    FLAT_PAIRS  # each text is followed by its score
    NESTED_PAIRS  # each text is in an array with its score


cdef inline Layout pairs_for(NativeCall call) noexcept:
    return NESTED_PAIRS if call.resp == 3 else FLAT_PAIRS


cdef inline bint write_range(NativeCall call, const Tree* tree, Ranks ranks, Layout layout) except -1:
    """Write an array of items. Returns False if it is too large for a compiled handler."""
    write_array(&call.reply, 2 * ranks.count if layout == FLAT_PAIRS else ranks.count)
    return write_items(call, tree, ranks, layout)


cdef inline bint write_items(NativeCall call, const Tree* tree, Ranks ranks, Layout layout) except -1:
    """`write_range` without the array's header."""
    cdef Py_ssize_t _, limit = call.reply.size + MAX_REPLY_BYTES
    cdef Cursor cursor = cursor_at(tree, ranks.first)
    cdef Item item
    if ranks.count > MAX_ELEMENTS:
        return False
    for _ in range(ranks.count):
        read(&cursor, ranks.step, &item)
        if call.reply.size + item.text.size > limit:
            return False
        if layout == NESTED_PAIRS:
            write_array(&call.reply, 2)
        write_bulk(&call.reply, item.text)
        if layout != TEXTS:
            write_double(&call.reply, item.key, call.resp)
    return True

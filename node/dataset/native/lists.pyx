"""A list in native memory: the texts of a B-tree. `types/pure_lists.py` documents the interface."""

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX

from shoal.node.dataset.native cimport btree
from shoal.node.dataset.native.btree cimport TEXT, Cursor, lowest, outermost
from shoal.node.dataset.native.btree_builder cimport TreeBuilder
from shoal.node.dataset.native.btree_items cimport MAX_INLINE_BYTES, Item, as_bytes, set_text, text_of
from shoal.node.resp.native.buffer cimport Buffer, contents, release, slice_of, to_bytes
from shoal.node.resp.native.writer cimport write_bulk

from shoal.node.resp.replies import BulkStrings, FramedBulkStrings

cdef enum:
    MIN_FRAMED_ELEMENTS = 32
    FRAMED_PART_BYTES = 64 * 1024


@cython.final
cdef class ListValue:
    def __init__(self, elements=()):
        cdef TreeBuilder builder = TreeBuilder.__new__(TreeBuilder)
        cdef Item item
        item.key = item.value = 0
        for element in elements:
            text = as_bytes(element)
            set_text(&item, slice_of(text), text, MAX_INLINE_BYTES)
            builder.append(&item)
        btree.release(&self.elements)
        self.elements = builder.finish()

    def __dealloc__(self):
        btree.release(&self.elements)

    def pieces(self):
        return btree.pieces(&self.elements)

    def copied(self):
        cdef ListValue result = ListValue.__new__(ListValue)
        result.elements = btree.copy(&self.elements)
        return result

    # --- adding: a push that fails adds nothing ----------------------------------------------------

    def push_left(self, elements):
        return _push_all(self, elements, True)

    def push_right(self, elements):
        return _push_all(self, elements, False)

    def insert(self, Py_ssize_t place, element):
        text = as_bytes(element)
        _insert(self, place, slice_of(text), text)

    def __setitem__(self, Py_ssize_t place, element):
        cdef Item item
        text = as_bytes(element)
        item.key = item.value = 0
        set_text(&item, slice_of(text), text, MAX_INLINE_BYTES)
        btree.replace(&self.elements, place, &item)

    # --- removing ----------------------------------------------------------------------------------

    def pop_left(self):
        return _pop(self, 0)

    def pop_right(self):
        return _pop(self, self.elements.size - 1)

    def remove(self, Py_ssize_t place):
        _pop(self, place)

    def take(self, count, *, bint left):
        cdef Ranks ranks = outermost(&self.elements, min(count, self.size), not left)
        taken = list(btree.iterate(&self.elements, ranks, TEXT))
        drop(self, ranks)
        return taken

    def trim(self, first, last):
        keep(self, first, last + 1)

    def remove_matching(self, element, count):
        text = as_bytes(element)
        cdef Py_ssize_t place, removed = 0, most = min(abs(count), self.size) or self.size
        cdef Ranks rest = outermost(&self.elements, self.elements.size, count < 0)
        while removed < most and (place := btree.find(&self.elements, slice_of(text), rest)) >= 0:
            btree.remove(&self.elements, place, place + 1)
            if rest.step > 0:
                rest = Ranks(place, self.elements.size - place, 1)
            else:
                rest = Ranks(place - 1, place, -1)
            removed += 1
            btree.pace(removed)
        return removed

    # --- reading -----------------------------------------------------------------------------------

    @property
    def size(self):
        return self.elements.size

    def __len__(self):
        return self.elements.size

    def __iter__(self):
        return btree.iterate(&self.elements, Ranks(0, self.elements.size, 1), TEXT)

    def __getitem__(self, Py_ssize_t place):
        cdef Item item
        btree.read_at(&self.elements, place, &item)
        return text_of(&item)

    def between(self, Py_ssize_t first, Py_ssize_t last):
        if not 0 <= first <= last < self.elements.size:
            raise IndexError("index out of range")
        cdef Ranks ranks = Ranks(first, last + 1 - first, 1)
        if ranks.count < MIN_FRAMED_ELEMENTS:
            return BulkStrings(btree.iterate(&self.elements, ranks, TEXT))
        return FramedBulkStrings(ranks.count, _framed(self.copied(), ranks))

    def places_of(self, element, *, bint from_tail=False, most=PY_SSIZE_T_MAX):
        text = as_bytes(element)
        cdef Ranks searched = outermost(&self.elements, min(most, self.size), from_tail), rest = searched
        cdef Py_ssize_t place, distance, found = 0
        while (place := btree.find(&self.elements, slice_of(text), rest)) >= 0:
            distance = (place - searched.first) * searched.step
            yield distance
            rest = Ranks(place + searched.step, searched.count - distance - 1, searched.step)
            found += 1
            btree.pace(found)

    def memory_bytes(self):
        return sizeof(ListValue) + btree.memory_bytes(&self.elements, True)

    def __sizeof__(self):
        return self.memory_bytes()

    def check(self):
        btree.check(&self.elements)


cdef int _insert(ListValue value, Py_ssize_t place, Slice text, bytes source) except -1:
    cdef Item item
    item.key = item.value = 0
    _owner = set_text(&item, text, source, MAX_INLINE_BYTES)
    return btree.insert(&value.elements, place, &item)


cdef int push(ListValue value, const Slice* elements, Py_ssize_t count, bint left) except -1:
    cdef Py_ssize_t pushed = 0
    try:
        for pushed in range(count):
            _insert(value, 0 if left else value.elements.size, elements[pushed], None)
    except MemoryError:
        drop(value, outermost(&value.elements, pushed, not left))
        raise
    return 0


cdef Py_ssize_t _push_all(ListValue value, elements, bint left) except -1:
    cdef Py_ssize_t pushed = 0
    try:
        for element in elements:
            text = as_bytes(element)
            _insert(value, 0 if left else value.elements.size, slice_of(text), text)
            pushed += 1
            btree.pace(pushed)
    except BaseException:
        drop(value, outermost(&value.elements, pushed, not left))
        raise
    return value.elements.size


cdef int drop(ListValue value, Ranks ranks) except -1:
    return btree.remove(&value.elements, lowest(ranks), lowest(ranks) + ranks.count)


cdef int keep(ListValue value, Py_ssize_t first, Py_ssize_t stop) except -1:
    """Remove everything outside `[first, stop)`."""
    if not 0 <= first <= stop <= value.elements.size:
        raise IndexError("index out of range")
    if first:  # so that the second removal cannot fail
        btree.unshare(&value.elements, 0)
        btree.unshare(&value.elements, first - 1)
    btree.remove(&value.elements, stop, value.elements.size)
    return btree.remove(&value.elements, 0, first)


cdef bytes _pop(ListValue value, Py_ssize_t place):
    cdef Item item
    btree.read_at(&value.elements, place, &item)
    element = text_of(&item)
    btree.remove(&value.elements, place, place + 1)
    return element


cdef list _framed(ListValue value, Ranks ranks):
    """Encode elements as bulk strings, in parts. No other code may have a reference to `value`."""
    cdef Cursor cursor = btree.cursor_at(&value.elements, ranks.first)
    cdef Buffer part = Buffer(NULL, 0, 0)
    cdef Py_ssize_t done
    cdef Item item
    parts = []
    try:
        for done in range(1, ranks.count + 1):
            btree.read(&cursor, ranks.step, &item)
            write_bulk(&part, item.text)
            if part.size >= FRAMED_PART_BYTES or done == ranks.count:
                parts.append(to_bytes(contents(&part)))
                part.size = 0
            btree.pace(done)
        return parts
    finally:
        release(&part)

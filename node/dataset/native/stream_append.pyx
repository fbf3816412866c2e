"""Appends entries to a `StreamNode`. `types/pure_stream_append.py` is the reference."""

cimport cython
from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport UINT64_MAX, int64_t
from libc.string cimport memcpy

from shoal.node.dataset.native.btree_items cimport as_bytes
from shoal.node.dataset.native.listpack cimport append_integer, append_text, integer_bytes
from shoal.node.resp.native.buffer cimport Buffer, contents, equals, release, slice_of, to_bytes

from shoal.node.dataset.structures import listpack
from shoal.node.dataset.types import stream_nodes

cdef extern from "Python.h":
    int PyByteArray_Resize(object array, Py_ssize_t size) except -1

cdef int ENTRY_OVERHEAD = stream_nodes.ENTRY_OVERHEAD, SAME_FIELDS = stream_nodes.SAME_FIELDS
cdef int FRAME_BYTES = listpack.HEADER_BYTES + len(listpack.END)


@cython.final
cdef class NodeFiller:
    def __cinit__(self, StreamNode node not None, limits):
        self.node = node
        self.limits = limits
        self.fields = _all_as_bytes(node.fields)
        self.allowed_entries = limits.max_entries or PY_SSIZE_T_MAX
        self.allowed_bytes = limits.allowed_bytes
        self.fixed_bytes = FRAME_BYTES + len(node._head)
        self.first = split_id(node.first_id)

    def add_next(self, now_ms, pairs):
        cdef char[MAX_ID_BYTES] space
        if self.last_id is None or now_ms != self.last.milliseconds or self.last.sequence == UINT64_MAX:
            return b""
        if not self._add(EntryId(self.last.milliseconds, self.last.sequence + 1), _all_as_bytes(pairs), True):
            return b""
        return to_bytes(format_id(space, self.last))

    def add(self, entry_id, pairs):
        return self._add(split_id(entry_id), _all_as_bytes(pairs), True)

    def append(self, entry_id, pairs):
        self._add(split_id(entry_id), _all_as_bytes(pairs), False)

    cdef bint _add(self, EntryId entry_id, tuple pairs, bint obeys_limits) except -1:
        cdef Py_ssize_t index, count = len(pairs)
        cdef Slice* texts = <Slice*>PyMem_Calloc(count, sizeof(Slice))
        if texts is NULL:
            raise MemoryError
        try:
            for index in range(count):
                texts[index] = slice_of(pairs[index])
            if obeys_limits and not self.has_room(texts, count):
                return False
            self.write(entry_id, texts, count)
            return True
        finally:
            PyMem_Free(texts)

    cdef bint has_room(self, const Slice* pairs, Py_ssize_t count) except -1:
        cdef Py_ssize_t index, live = len(self.node.offsets), deleted = self.node.deleted
        cdef Py_ssize_t size = self.fixed_bytes + integer_bytes(live) + integer_bytes(deleted)
        for index in range(count):
            size += pairs[index].size
        return live + deleted < self.allowed_entries and size + len(self.node.packed) < self.allowed_bytes

    cdef Py_ssize_t write(self, EntryId entry_id, const Slice* pairs, Py_ssize_t count) except -1:
        """Append an entry of `count` alternating fields and values, whatever the limits. Returns its size."""
        cdef bint has_own_fields = not self._has_fields(pairs, count)
        cdef Py_ssize_t index, size, elements = count + 1 if has_own_fields else count // 2
        cdef Buffer entry = Buffer(NULL, 0, 0)
        if self.last_id is not None and _is_successor(entry_id, self.last):
            last_id = self.last_id + 1
        else:
            last_id = join_id(entry_id)
        try:
            append_integer(&entry, 0 if has_own_fields else SAME_FIELDS)
            append_integer(&entry, <int64_t>(entry_id.milliseconds - self.first.milliseconds))
            append_integer(&entry, <int64_t>(entry_id.sequence - self.first.sequence))
            if has_own_fields:
                append_integer(&entry, count // 2)
            for index in range(count):
                if has_own_fields or index % 2:
                    append_text(&entry, pairs[index])
            append_integer(&entry, ENTRY_OVERHEAD - 1 + elements)
            self._store(contents(&entry))
            size = entry.size
        finally:
            release(&entry)
        if has_own_fields:
            self.node.more_elements += elements - len(self.fields)
        self.node.last_id = self.last_id = last_id
        self.last = entry_id
        return size

    cdef bint _has_fields(self, const Slice* pairs, Py_ssize_t count) except -1:
        """Whether an entry has the node's fields."""
        cdef Py_ssize_t index
        if count != 2 * len(self.fields):
            return False
        for index in range(count // 2):
            if not equals(pairs[2 * index], slice_of(self.fields[index])):
                return False
        return True

    cdef int _store(self, Slice entry) except -1:
        cdef bytearray packed = self.node.packed
        cdef Py_ssize_t offset = len(packed)
        PyByteArray_Resize(packed, offset + entry.size)
        memcpy(PyByteArray_AS_STRING(packed) + offset, entry.data, entry.size)
        try:
            self.node.offsets.append(offset)
        except BaseException:
            PyByteArray_Resize(packed, offset)
            raise
        return 0


cdef tuple _all_as_bytes(texts):
    return tuple([as_bytes(text) for text in texts])


cdef inline bint _is_successor(EntryId entry_id, EntryId previous) noexcept:
    return entry_id.milliseconds == previous.milliseconds and 0 < entry_id.sequence == previous.sequence + 1


cdef Slice format_id(char* space, EntryId entry_id) noexcept:
    """Write `ms-seq` at the end of `space`, which has room for MAX_ID_BYTES."""
    cdef char* end = space + <int>MAX_ID_BYTES
    cdef char* dash = _digits_before(end, entry_id.sequence) - 1
    cdef char* start = _digits_before(dash, entry_id.milliseconds)
    dash[0] = c'-'
    return Slice(start, end - start)


cdef inline char* _digits_before(char* position, uint64_t number) noexcept:
    while True:
        position -= 1
        position[0] = c'0' + number % 10
        number //= 10
        if not number:
            return position

"""Encodes the commands that create a key. `persistence/command_chunks.py` is the reference."""

cimport cython
from libc.stdint cimport uint64_t

from shoal.node.dataset.native cimport btree, stream_append, table
from shoal.node.dataset.native.btree cimport Cursor, Tree
from shoal.node.dataset.native.btree_items cimport Item
from shoal.node.dataset.native.lists cimport ListValue
from shoal.node.dataset.native.sorted_sets cimport SortedSet, order_of
from shoal.node.dataset.native.stream_append cimport MAX_ID_BYTES, split_id
from shoal.node.dataset.native.table_layout cimport PairVisitor, TableData, Text
from shoal.node.dataset.native.table_values cimport HashValue, SetValue
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, contents, literal, release, reserve, slice_of, to_bytes,
)
from shoal.node.resp.native.floats cimport MAX_FLOAT_BYTES, float_text
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer

cdef enum:
    MAX_ARGUMENTS = 128  # the command that straddles two reads may be parsed in Python
    MAX_ARGUMENT_BYTES = 16 * 1024  # a command ends with the element that reaches one of these two
    KEYS_PER_SCAN = 16
    MAX_MEAN_ELEMENT_BYTES = 1024  # longer ones gain nothing here, and one scan could visit too many bytes

cdef dict NAMES = {ListValue: b"RPUSH", SetValue: b"SADD", HashValue: b"HMSET", SortedSet: b"ZADD"}


@cython.final
@cython.internal
cdef class _Writer:
    """Writes the elements of one value as commands. It keeps no pointer into the value between calls."""

    cdef bytes name, key
    cdef Buffer out
    cdef Buffer arguments  # of the unfinished command
    cdef Py_ssize_t argument_count
    cdef uint64_t position  # a rank, or the cursor of a scan
    cdef bint is_done

    def __cinit__(self, bytes name not None, bytes key not None):
        self.name = name
        self.key = key

    def __dealloc__(self):
        release(&self.out)
        release(&self.arguments)

    cdef int write_some(self, value) except -1:
        if type(value) is ListValue:
            self._write_from_tree(&(<ListValue>value).elements, False)
        elif type(value) is SortedSet:
            self._write_from_tree(order_of(<SortedSet>value), True)
        elif type(value) is SetValue:
            self._write_from_table(&(<SetValue>value).data, _write_member)
        else:
            self._write_from_table(&(<HashValue?>value).data, _write_field)
        if self.is_done and self.argument_count:
            self._end_command()

    cdef int _write_from_tree(self, const Tree* tree, bint has_scores) except -1:
        cdef char[MAX_FLOAT_BYTES] space
        cdef Cursor cursor = btree.cursor_at(tree, self.position)
        cdef Py_ssize_t size_before = self.out.size
        cdef Item item
        while self.position < <uint64_t>tree.size and self.out.size == size_before:
            btree.read(&cursor, 1, &item)
            if has_scores:
                self.add_argument(float_text(space, item.key))
            self.end_element(item.text)
            self.position += 1
        self.is_done = self.position >= <uint64_t>tree.size

    cdef int _write_from_table(self, TableData* data, PairVisitor write) except -1:
        self.position = table.scan(data, self.position, KEYS_PER_SCAN, write, <void*>self)
        self.is_done = self.position == 0

    cdef int add_argument(self, Slice text) except -1:
        write_bulk(&self.arguments, text)
        self.argument_count += 1

    cdef int end_element(self, Slice last_argument) except -1:
        self.add_argument(last_argument)
        if self.argument_count >= MAX_ARGUMENTS or self.arguments.size >= MAX_ARGUMENT_BYTES:
            self._end_command()

    cdef int _end_command(self) except -1:
        self.write_head(slice_of(self.name), self.argument_count)
        append(&self.out, contents(&self.arguments))
        self.arguments.size = self.argument_count = 0

    cdef int write_head(self, Slice name, Py_ssize_t arguments_after_key) except -1:
        write_array(&self.out, 2 + arguments_after_key)
        write_bulk(&self.out, name)
        write_bulk(&self.out, slice_of(self.key))


cdef int _write_member(Text member, Text _nothing, void* writer) except -1:
    (<_Writer>writer).end_element(member.slice)


cdef int _write_field(Text field, Text content, void* writer) except -1:
    (<_Writer>writer).add_argument(field.slice)
    (<_Writer>writer).end_element(content.slice)


def encode_key(key, value, expiry_ms):
    """Returns None unless the value is a string, a list, a set, a sorted set or a hash without expiries."""
    cdef _Writer writer
    if type(value) is bytes:
        writer = _Writer(b"SET", key)
        writer.write_head(slice_of(writer.name), 1)
        write_bulk(&writer.out, slice_of(<bytes>value))
    elif type(value) in NAMES:
        writer = _Writer(NAMES[type(value)], key)
        while not writer.is_done:
            writer.write_some(value)
    else:
        return None
    if expiry_ms is not None:
        writer.write_head(literal(b"PEXPIREAT"), 1)
        write_bulk_integer(&writer.out, expiry_ms)
    return to_bytes(contents(&writer.out))


def is_plain_container(value):
    """Whether `container_chunks` takes the value."""
    return type(value) in NAMES and value.memory_bytes() <= len(value) * MAX_MEAN_ELEMENT_BYTES


def container_chunks(key, value, Py_ssize_t min_bytes):
    cdef _Writer writer = _Writer(NAMES[type(value)], key)
    while not writer.is_done:
        writer.write_some(value)
        if writer.is_done or writer.out.size >= min_bytes:
            yield to_bytes(contents(&writer.out))
            writer.out.size = 0


def encode_chunk(commands, Py_ssize_t min_bytes):
    cdef Buffer out = Buffer(NULL, 0, 0)
    try:
        reserve(&out, 2 * min_bytes)
        for words in commands:
            write_array(&out, len(words))
            for word in words:
                text = word if type(word) is bytes else bytes(memoryview(word))
                write_bulk(&out, slice_of(<bytes>text))
            if out.size >= min_bytes:
                break
        return to_bytes(contents(&out))
    finally:
        release(&out)


def format_id(entry_id):
    """See `types/stream_ids.py`."""
    cdef char[MAX_ID_BYTES] space
    return to_bytes(stream_append.format_id(space, split_id(entry_id)))

"""Encodes runs of keys, small values, and the elements of large ones.

The bytes are those of `persistence/rdb_batches.py` and `persistence/codecs.py`, which also get the rest.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.long cimport PyLong_AsUnsignedLongLongMask
from libc.stdint cimport UINT32_MAX, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from shoal.node.dataset.native cimport btree, expiry_table, table
from shoal.node.dataset.native.btree cimport Cursor, Tree
from shoal.node.dataset.native.btree_items cimport Item, text_of
from shoal.node.dataset.native.expiry_table cimport NO_TIME, ExpiryTable
from shoal.node.dataset.native.key_cursor cimport KeyCursor
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, SHORT_BYTES, Entry, reference_of, value_of
from shoal.node.dataset.native.lists cimport ListValue
from shoal.node.dataset.native.sorted_sets cimport SortedSet, order_of
from shoal.node.dataset.native.stream_append cimport EntryId, split_id
from shoal.node.dataset.native.string_batch cimport UNKNOWN, StringBatch, StringRecord
from shoal.node.dataset.native.table_layout cimport PairVisitor, TableData, Text
from shoal.node.dataset.native.table_values cimport ExpiringHash, HashValue, SetValue
from shoal.node.persistence.native.lzf_codec cimport compress_into
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, contents, release, reserve, slice_of, to_bytes,
)

from shoal.node.dataset.structures.listpack import padded
from shoal.node.dataset.types.stream_ids import ID_BYTES
from shoal.node.dataset.types.streams import Stream
from shoal.node.persistence import lzf, rdb_format, rdb_primitives
from shoal.node.persistence.crc64 import crc64
from shoal.node.persistence.rdb_streams import NOTHING_READ

cdef int LIST = rdb_format.LIST, SET = rdb_format.SET, SORTED_SET = rdb_format.SORTED_SET
cdef int HASH = rdb_format.HASH, EXPIRING_HASH = rdb_format.EXPIRING_HASH, STREAM = rdb_format.STREAM_2
cdef int VALKEY_EXPIRING_HASH = rdb_format.VALKEY_EXPIRING_HASH - rdb_format.VALKEY_OFFSET
cdef int STRING = rdb_format.STRING, EXPIRY_MS = rdb_format.EXPIRY_MS
cdef int IDLE = rdb_format.IDLE, FREQUENCY = rdb_format.FREQUENCY, RDB_VERSION = rdb_format.RDB_VERSION
cdef int MIN_COMPRESSED_BYTES = lzf.MIN_COMPRESSED_BYTES
cdef int MIN_SAVED_BYTES = rdb_primitives.MIN_SAVED_BYTES
cdef object _encode_string = rdb_primitives.encode_string
cdef object _encode_compressed = rdb_primitives.encode_compressed

cdef enum:
    ONE_BYTE_LENGTHS = 1 << 6
    TWO_BYTE_LENGTHS = 1 << 14
    MAX_SMALL_BYTES = 1 << 20  # no other thread runs while such a value is encoded
    LEFT_TO_PYTHON = 256  # instead of an object type

cdef enum:
    # The first byte of a length or a string
    LENGTH_14_BITS = 0x40
    LENGTH_32_BITS = 0x80
    LENGTH_64_BITS = 0x81
    COMPRESSED = 0xC3


@cython.final
cdef class _Output:
    cdef Buffer buffer, compressed
    cdef bint compresses, for_valkey, pads_listpacks
    cdef Py_ssize_t saved_bytes  # by compression
    # Of the hash that is being written
    cdef ExpiryTable* expiries
    cdef int64_t earliest_ms

    def __dealloc__(self):
        release(&self.buffer)
        release(&self.compressed)


cdef _Output _output_for(dialect):
    cdef _Output out = _Output.__new__(_Output)
    out.compresses = dialect[0] is _encode_compressed
    out.for_valkey = dialect[1]
    out.pads_listpacks = dialect[2]
    return out


# --- keys ------------------------------------------------------------------------------------------------


def encode_batch(StringBatch strings not None, *, bint compress):
    cdef _Output out = _Output.__new__(_Output)
    cdef Py_ssize_t offset = 0
    cdef StringRecord record
    out.compresses = compress
    reserve(&out.buffer, strings.buffer.size)
    while strings.read(&offset, &record):
        _write_head(&out.buffer, &record, STRING)
        _write_string(out, record.value)
    return to_bytes(contents(&out.buffer))


def encode_next(KeyCursor cursor not None, dialect, Py_ssize_t budget, Py_ssize_t max_bytes, /):
    """See `BatchSink.add_from`. Returns the entries, their number, and their size without compression."""
    cdef _Output out = _output_for(dialect)
    cdef Py_ssize_t keys = 0
    cdef StringRecord record
    cdef Entry* entry
    cdef int kind
    cursor.begin_step()
    while out.buffer.size + out.saved_bytes < budget:
        entry = cursor.peek()
        if entry is NULL or reference_of(entry).value_bytes > max_bytes:
            break
        kind = _kind_of(out, value_of(entry)) if entry.has_object else STRING
        if kind == LEFT_TO_PYTHON:
            break
        cursor.describe(entry, &record)
        _write_head(&out.buffer, &record, kind)
        if entry.has_object:
            _write_value(out, value_of(entry), kind)
        else:
            _write_string(out, record.value)
        cursor.pass_entry()
        keys += 1
    return to_bytes(contents(&out.buffer)), keys, out.buffer.size + out.saved_bytes


cdef int _write_head(Buffer* out, const StringRecord* record, int kind) except -1:
    if record.expiry_ms != NO_EXPIRY:
        _write_byte(out, EXPIRY_MS)
        _write_64_bits(out, record.expiry_ms)
    if record.frequency != UNKNOWN:
        _write_byte(out, FREQUENCY)
        _write_byte(out, record.frequency)
    elif record.idle_seconds != UNKNOWN:
        _write_byte(out, IDLE)
        _write_length(out, record.idle_seconds)
    _write_byte(out, kind)
    _write_length(out, record.key.size)
    append(out, record.key)


# --- small values ----------------------------------------------------------------------------------------


def encode_small(value, dialect, /):
    """Return the type byte and the encoding of a container, or None to leave it to its codec."""
    cdef _Output out = _output_for(dialect)
    cdef int kind = _kind_of(out, value)
    if kind == LEFT_TO_PYTHON or kind == STRING or value.memory_bytes() > MAX_SMALL_BYTES:
        return None
    cdef char type_byte = kind
    _write_value(out, value, kind)
    return to_bytes(Slice(&type_byte, 1)), to_bytes(contents(&out.buffer))


def dump_small(value, /):
    """`dump_payload.dump` for a small value that all servers read in the same form. Otherwise None."""
    cdef _Output out = _Output.__new__(_Output)
    cdef int kind = _kind_of(out, value)
    if kind not in (STRING, HASH, SET, SORTED_SET, LIST):
        return None
    _write_byte(&out.buffer, kind)
    _write_value(out, value, kind)
    _write_byte(&out.buffer, RDB_VERSION)
    _write_byte(&out.buffer, RDB_VERSION >> 8)
    _write_64_bits(&out.buffer, crc64(to_bytes(contents(&out.buffer))))
    return to_bytes(contents(&out.buffer))


cdef int _kind_of(_Output out, value) except -1:
    if type(value) is ExpiringHash and expiry_table.size(&(<HashValue>value).times):
        return VALKEY_EXPIRING_HASH if out.for_valkey else EXPIRING_HASH
    if type(value) is HashValue or type(value) is ExpiringHash:
        return HASH
    if type(value) is SetValue:
        return SET
    if type(value) is SortedSet:
        return SORTED_SET
    if type(value) is ListValue:
        return LIST
    if type(value) is Stream and value.producers is None and not (value.groups and value.has_newer_state):
        return STREAM
    return STRING if type(value) is bytes else LEFT_TO_PYTHON


cdef int _write_value(_Output out, value, int kind) except -1:
    if kind == STRING:
        _write_string(out, slice_of(<bytes>value))
    elif kind == HASH:
        _write_table(out, &(<HashValue>value).data, _write_field)
    elif kind == SET:
        _write_table(out, &(<SetValue>value).data, _write_member)
    elif kind == SORTED_SET:
        _write_tree(out, order_of(<SortedSet>value), True)
    elif kind == LIST:
        _write_tree(out, &(<ListValue>value).elements, False)
    elif kind == STREAM:
        _write_stream(out, value)
    else:
        out.expiries = &(<HashValue>value).times
        out.earliest_ms = expiry_table.earliest(out.expiries)
        if not out.for_valkey:
            _write_64_bits(&out.buffer, out.earliest_ms)
        _write_table(out, &(<HashValue>value).data, _write_expiring_field)


cdef int _write_table(_Output out, TableData* data, PairVisitor write) except -1:
    _write_length(&out.buffer, table.size(data))
    cdef uint64_t cursor = table.scan(data, 0, table.BATCH_SIZE, write, <void*>out)
    while cursor:
        cursor = table.scan(data, cursor, table.BATCH_SIZE, write, <void*>out)


cdef int _write_member(Text member, Text _nothing, void* out) except -1:
    _write_string(<_Output>out, member.slice)


cdef int _write_field(Text field, Text content, void* out) except -1:
    _write_string(<_Output>out, field.slice)
    _write_string(<_Output>out, content.slice)


cdef int _write_expiring_field(Text field, Text content, void* context) except -1:
    cdef _Output out = <_Output>context
    _write_with_expiry(out, field.slice, content.slice, expiry_table.find(out.expiries, field.slice))


cdef int _write_with_expiry(_Output out, Slice field, Slice content, int64_t at_ms) except -1:
    if not out.for_valkey:
        _write_expiry(out, at_ms)
    _write_string(out, field)
    _write_string(out, content)
    if out.for_valkey:
        _write_expiry(out, at_ms)


cdef int _write_expiry(_Output out, int64_t at_ms) except -1:
    if out.for_valkey:
        _write_64_bits(&out.buffer, -1 if at_ms == NO_TIME else at_ms)
    else:
        _write_length(&out.buffer, 0 if at_ms == NO_TIME else <uint64_t>(at_ms - out.earliest_ms) + 1)


cdef int _write_tree(_Output out, const Tree* tree, bint has_scores) except -1:
    cdef Cursor cursor = btree.cursor_at(tree, tree.size - 1 if has_scores else 0)
    cdef Item item
    _write_length(&out.buffer, tree.size)
    for _ in range(tree.size):
        btree.read(&cursor, -1 if has_scores else 1, &item)
        _write_string(out, item.text)
        if has_scores:
            _write_score(&out.buffer, item.key)


cdef int _write_stream(_Output out, stream) except -1:
    """It has neither producers nor released entries."""
    cdef list nodes = [node for _, chunk in stream.nodes.chunks for node in chunk if len(node)]
    _write_length(&out.buffer, len(nodes))
    for node in nodes:
        blob = padded(node.listpack()) if out.pads_listpacks else node.listpack()
        for text in (node.first_id.to_bytes(ID_BYTES, "big"), blob):  # an id is too short to be compressed
            _write_string(out, slice_of(text))
    _write_length(&out.buffer, stream.length)
    for entry_id in (stream.last_id, stream.first_id, stream.max_deleted_id):
        _write_id_halves(&out.buffer, entry_id)
    _write_length(&out.buffer, PyLong_AsUnsignedLongLongMask(stream.entries_added))
    _write_length(&out.buffer, len(stream.groups))
    for name in sorted(stream.groups):
        _write_name(&out.buffer, name)
        _write_group(&out.buffer, stream.groups[name])


cdef int _write_group(Buffer* out, group) except -1:
    entries_read = NOTHING_READ if group.entries_read is None else group.entries_read
    _write_id_halves(out, group.last_id)
    _write_length(out, PyLong_AsUnsignedLongLongMask(entries_read))
    _write_length(out, len(group.pending))
    for ids, entries in group.pending.chunks:
        for entry_id, pending in zip(ids, entries):
            _write_raw_id(out, entry_id)
            _write_64_bits(out, <int64_t>pending.delivered_ms)
            _write_length(out, PyLong_AsUnsignedLongLongMask(pending.deliveries))
    _write_length(out, len(group.consumers))
    for consumer in group.by_name():
        _write_name(out, consumer.name)
        _write_64_bits(out, <int64_t>consumer.seen_ms)
        _write_length(out, len(consumer.pending))
        for ids, _ in consumer.pending.chunks:
            for entry_id in ids:
                _write_raw_id(out, entry_id)


cdef int _write_name(Buffer* out, bytes name) except -1:
    _write_length(out, len(name))
    append(out, slice_of(name))


cdef int _write_id_halves(Buffer* out, entry_id) except -1:
    cdef EntryId halves = split_id(entry_id)
    _write_length(out, halves.milliseconds)
    _write_length(out, halves.sequence)


cdef int _write_raw_id(Buffer* out, entry_id) except -1:
    cdef bytes raw = entry_id.to_bytes(ID_BYTES, "big")
    append(out, slice_of(raw))


# --- primitives ------------------------------------------------------------------------------------------


cdef int _write_string(_Output out, Slice text) except -1:
    cdef Py_ssize_t size = -1
    cdef char* space
    if out.compresses and text.size >= MIN_COMPRESSED_BYTES:
        size = compress_into(text, reserve(&out.compressed, text.size), text.size - MIN_SAVED_BYTES)
    if size >= 0:
        _write_byte(&out.buffer, COMPRESSED)
        _write_length(&out.buffer, size)
        out.saved_bytes += text.size - size
    elif text.size < ONE_BYTE_LENGTHS:  # most elements
        space = reserve(&out.buffer, 1 + text.size)
        out.buffer.size += 1 + text.size
        space[0] = text.size
        memcpy(space + 1, text.data, text.size)
        return 0
    _write_length(&out.buffer, text.size)
    append(&out.buffer, text if size < 0 else Slice(out.compressed.data, size))


cdef int _write_score(Buffer* out, double score) except -1:
    cdef uint64_t bits = 0
    memcpy(&bits, &score, sizeof(bits))
    _write_64_bits(out, bits)


cdef int _write_64_bits(Buffer* out, uint64_t number) except -1:
    cdef char* space = reserve(out, 8)
    cdef int index
    for index in range(8):
        space[index] = <char>(number >> 8 * index)
    out.size += 8


cdef int _write_length(Buffer* out, uint64_t number) except -1:
    cdef int index
    if number < ONE_BYTE_LENGTHS:
        _write_byte(out, number)
    elif number < TWO_BYTE_LENGTHS:
        _write_byte(out, LENGTH_14_BITS | number >> 8)
        _write_byte(out, number)
    else:
        _write_byte(out, LENGTH_32_BITS if number <= UINT32_MAX else LENGTH_64_BITS)
        for index in reversed(range(4 if number <= UINT32_MAX else 8)):
            _write_byte(out, number >> 8 * index)


cdef inline int _write_byte(Buffer* out, uint8_t byte) except -1:
    reserve(out, 1)[0] = byte
    out.size += 1


# --- the elements of large values ------------------------------------------------------------------------


def encode_scored(encoder, SortedSet value not None, /):
    """Yield each member with its score, the highest first."""
    cdef _Output out = _output_for((encoder, False, False))
    value = value.copied()  # so that no change can invalidate the cursor
    cdef Cursor cursor = btree.cursor_at(order_of(value), order_of(value).size - 1)
    cdef Item item
    for _ in range(order_of(value).size):
        btree.read(&cursor, -1, &item)
        out.buffer.size = 0
        if item.text.size < SHORT_BYTES:
            _write_string(out, item.text)
            _write_score(&out.buffer, item.key)
            yield to_bytes(contents(&out.buffer))
        else:
            _write_score(&out.buffer, item.key)
            yield encoder(text_of(&item)) + to_bytes(contents(&out.buffer))


def encode_expiring(dialect, ExpiringHash value not None, /):
    """Yield each field with its value and its expiry."""
    cdef _Output out = _output_for(dialect)
    cdef bytes field, content
    cdef int64_t at_ms
    out.earliest_ms = expiry_table.earliest(&value.times)
    for field, content in value.items():
        at_ms = expiry_table.find(&value.times, slice_of(field))
        out.buffer.size = 0
        if len(field) < SHORT_BYTES and len(content) < SHORT_BYTES:
            _write_with_expiry(out, slice_of(field), slice_of(content), at_ms)
            yield to_bytes(contents(&out.buffer))
        else:
            _write_expiry(out, at_ms)
            expiry = to_bytes(contents(&out.buffer))
            texts = (dialect.string(field), dialect.string(content))
            yield b"".join((*texts, expiry) if out.for_valkey else (expiry, *texts))


def encode_each(encoder, strings, /):
    """The same as `map(encoder, strings)`."""
    cdef Py_ssize_t limit = TWO_BYTE_LENGTHS if encoder is _encode_string else MIN_COMPRESSED_BYTES
    for text in strings:
        if type(text) is bytes and len(<bytes>text) < limit:
            yield _with_length(slice_of(<bytes>text))
        else:
            yield encoder(text)


cdef bytes _with_length(Slice text):
    cdef int head = 1 if text.size < ONE_BYTE_LENGTHS else 2
    cdef bytes encoded = PyBytes_FromStringAndSize(NULL, head + text.size)
    cdef char* start = PyBytes_AS_STRING(encoded)
    if head == 2:
        start[0] = LENGTH_14_BITS | text.size >> 8
    start[head - 1] = <char>text.size
    memcpy(start + head, text.data, text.size)
    return encoded

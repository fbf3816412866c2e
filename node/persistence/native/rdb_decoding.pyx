"""Decodes runs of keys, and the elements of large containers. `rdb_values.py` is the reference.

It reports no errors. It stops before anything that is unusual, incomplete or corrupt, and `RdbReader`
continues from there.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.math cimport isnan
from libc.stdint cimport int8_t, int16_t, int32_t, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, SHORT_BYTES
from shoal.node.dataset.native.string_batch cimport UNKNOWN, StringBatch, StringRecord
from shoal.node.resp.native.buffer cimport (
    MAX_INTEGER_BYTES, Slice, format_integer, parse_integer, slice_of, to_bytes,
)

from shoal.node.dataset.algorithms.numbers import parse_float
from shoal.node.dataset.native.listpack_loops import elements as elements_of
from shoal.node.dataset.native.lists import ListValue
from shoal.node.dataset.native.sorted_sets import SortedSet
from shoal.node.dataset.native.table_values import HashValue, SetValue
from shoal.node.persistence import rdb_format as rdb

cdef int EXPIRY_MS = rdb.EXPIRY_MS, IDLE = rdb.IDLE, FREQUENCY = rdb.FREQUENCY
cdef int STRING = rdb.STRING, LIST = rdb.LIST, SET = rdb.SET, HASH = rdb.HASH, SORTED_SET = rdb.SORTED_SET
cdef int LIST_NODES = rdb.LIST_QUICKLIST_2, PACKED_NODE = rdb.PACKED_NODE, SET_INTSET = rdb.SET_INTSET
cdef int SET_LISTPACK = rdb.SET_LISTPACK, HASH_LISTPACK = rdb.HASH_LISTPACK
cdef int SORTED_SET_LISTPACK = rdb.SORTED_SET_LISTPACK

cdef enum:
    # The first byte of a length or a string
    LENGTH_14_BITS = 0x40
    LENGTH_32_BITS = 0x80
    INTEGER_8_BITS = 0xC0
    INTEGER_16_BITS = 0xC1
    INTEGER_32_BITS = 0xC2
    COMPRESSED = 0xC3

cdef enum:
    # Other threads run only between calls, so Python reads what is larger.
    MAX_ELEMENTS = 4096
    MAX_NODES = 8
    MAX_STRING_BYTES = 1024 * 1024
    MAX_RUN_BYTES = 256 * 1024

cdef enum:
    SCORE_BYTES = 8
    MAX_EXPANSION = 88  # see `lzf.py`


cdef struct Source:
    Slice rest
    bint has_failed  # once it is set, the results of all reads are meaningless but in bounds


cdef Source _source_at(bytes data, Py_ssize_t position) except *:
    if not 0 <= position <= len(data):
        raise IndexError("the position is outside the data")
    return Source(Slice(slice_of(data).data + position, len(data) - position), False)


# --- keys ------------------------------------------------------------------------------------------------


def decode_batch(bytes data not None, Py_ssize_t position):
    """See `persistence/rdb_batches.py`."""
    cdef Source before, source = _source_at(data, position)
    cdef Py_ssize_t stop = position + MAX_RUN_BYTES
    cdef StringBatch strings = StringBatch()
    cdef char[SHORT_BYTES] key_space, value_space
    cdef StringRecord record
    cdef int kind
    values = []
    while position < stop:
        kind = _read_attributes(&source, &record)
        record.key, value = _read_short_string(&source, key_space), None
        if source.has_failed:
            break
        before = source
        record.value = _read_short_string(&source, value_space) if kind == STRING else Slice(b"", 0)
        if kind != STRING or source.has_failed:
            source, record.value.size = before, 0
            value = _read_value(&source, kind)
            if source.has_failed or not value:
                break
        strings.add(&record)
        values.append(value)
        position = len(data) - source.rest.size
    return strings, values, position


cdef int _read_attributes(Source* source, StringRecord* record) noexcept:
    """Read what precedes a key. Returns the type of its value."""
    record.expiry_ms, record.idle_seconds, record.frequency = NO_EXPIRY, UNKNOWN, UNKNOWN
    if _accept(source, EXPIRY_MS):
        record.expiry_ms = _read_little_endian(source, 8)
        source.has_failed |= record.expiry_ms == NO_EXPIRY
    if _accept(source, IDLE):
        record.idle_seconds = _read_length(source)
    elif _accept(source, FREQUENCY):
        record.frequency = _read_byte(source)
    return _read_byte(source)


# --- values ----------------------------------------------------------------------------------------------
# Where these functions return None, the value is left to Python.


cdef object _read_value(Source* source, int kind):
    if kind == STRING:
        return _read_string(source)
    if kind == SORTED_SET:
        return _read_sorted_set(source)
    if kind == LIST or kind == LIST_NODES:
        items = _read_strings(source, 1) if kind == LIST else _read_nodes(source)
        return items and ListValue(items)
    if kind == SET or kind == SET_INTSET:
        return _set(_read_strings(source, 1) if kind == SET else _read_intset(source))
    if kind == HASH or kind == HASH_LISTPACK:
        return _hash(_read_strings(source, 2) if kind == HASH else _read_listpack(source))
    if kind == SET_LISTPACK:
        return _set(_read_listpack(source))
    return _sorted_set_in_text(_read_listpack(source)) if kind == SORTED_SET_LISTPACK else None


cdef object _set(list members):
    value = members and SetValue.of(members)
    return value if value and len(value) == len(members) else None


cdef object _hash(list items):
    if not items or len(items) % 2:
        return None
    value = HashValue()
    return value if 2 * value.put_pairs(items) == len(items) else None


cdef object _sorted_set(list members, list scores):
    value = SortedSet.restored(members, scores)
    return value if len(value) == len(members) else None


cdef object _read_sorted_set(Source* source):
    cdef int64_t _, count = _read_length(source)
    cdef uint64_t bits
    cdef double score = 0
    if count > MAX_ELEMENTS:
        return None
    members, scores = [], []
    for _ in range(count):
        members.append(_read_string(source))
        bits = _read_little_endian(source, SCORE_BYTES)
        memcpy(&score, &bits, SCORE_BYTES)
        if source.has_failed or isnan(score):
            return None
        scores.append(score)
    return _sorted_set(members, scores)


cdef object _sorted_set_in_text(list items):
    cdef int64_t number
    if not items or len(items) % 2:
        return None
    scores = [
        <double>number if parse_integer(slice_of(text), &number) else parse_float(text)
        for text in items[1::2]
    ]
    return None if None in scores else _sorted_set(items[::2], scores)


cdef list _read_strings(Source* source, int per_element):
    cdef int64_t _, count = _read_length(source)
    if count > MAX_ELEMENTS:
        return None
    items = []
    for _ in range(count * per_element):
        items.append(_read_string(source))
        if source.has_failed:
            return None
    return items


cdef list _read_listpack(Source* source):
    blob = _read_string(source)
    try:
        return None if source.has_failed else elements_of(blob)
    except ValueError:
        return None


cdef list _read_nodes(Source* source):
    cdef int64_t _, count = _read_length(source)
    if count > MAX_NODES:
        return None
    items = []
    for _ in range(count):
        if not _accept(source, PACKED_NODE) or (node := _read_listpack(source)) is None:
            return None
        items += node
    return items


cdef list _read_intset(Source* source):
    cdef bytes blob = _read_string(source)
    cdef Source inner = Source(slice_of(blob), source.has_failed)
    cdef int64_t width = _read_little_endian(&inner, 4), count = _read_little_endian(&inner, 4)
    cdef int64_t _, number, previous = 0
    cdef char[MAX_INTEGER_BYTES] space
    if inner.has_failed or width not in (2, 4, 8) or inner.rest.size != width * count:
        return None
    members = []
    for _ in range(count):
        number = <int64_t>(_read_little_endian(&inner, width) << 64 - 8 * width) >> 64 - 8 * width
        if members and number <= previous:
            return None
        members.append(to_bytes(format_integer(space, number)))
        previous = number
    return members


def read_elements(source, list items not None, limit, bint has_scores):
    """Append up to `limit` strings, each with the bytes of its score if it has one. Returns their number."""
    cdef bytes data = <bytes?>source.data
    cdef Py_ssize_t count = 0, wanted = min(limit, MAX_ELEMENTS), position = source.position
    cdef Source rest = _source_at(data, position)
    cdef Py_ssize_t stop = position + MAX_RUN_BYTES
    while count < wanted and position < stop:
        text, score = _read_string(&rest), to_bytes(_take(&rest, SCORE_BYTES)) if has_scores else None
        if rest.has_failed:
            break
        items.append(text)
        if has_scores:
            items.append(score)
        position, count = len(data) - rest.rest.size, count + 1
    source.position = position
    return count


# --- strings and numbers ---------------------------------------------------------------------------------


cdef bytes _read_string(Source* source):
    cdef char[MAX_INTEGER_BYTES] space
    if not _accept(source, COMPRESSED):
        return to_bytes(_read_uncompressed(source, space))
    cdef int64_t packed_size = _read_length(source), size = _read_length(source)
    cdef Slice packed = _take(source, packed_size)
    source.has_failed |= not 1 < size <= min(<int64_t>MAX_STRING_BYTES, packed.size * MAX_EXPANSION)
    if source.has_failed:
        return b""
    text = PyBytes_FromStringAndSize(NULL, size)
    source.has_failed = not _decompress(packed, PyBytes_AS_STRING(text), size)
    return text


cdef inline Slice _read_short_string(Source* source, char* space) noexcept:
    """An integer or a compressed string is expanded into `space`."""
    cdef int64_t packed_size
    cdef Slice text
    if _accept(source, COMPRESSED):
        packed_size = _read_length(source)
        text = Slice(space, _read_length(source))
        if text.size >= SHORT_BYTES or not _decompress(_take(source, packed_size), space, text.size):
            source.has_failed = True
    else:
        text = _read_uncompressed(source, space)
    source.has_failed |= text.size >= SHORT_BYTES
    return text


cdef inline Slice _read_uncompressed(Source* source, char* space) noexcept:
    if _accept(source, INTEGER_8_BITS):
        return format_integer(space, <int8_t>_read_byte(source))
    if _accept(source, INTEGER_16_BITS):
        return format_integer(space, <int16_t>_read_little_endian(source, 2))
    if _accept(source, INTEGER_32_BITS):
        return format_integer(space, <int32_t>_read_little_endian(source, 4))
    return _take(source, _read_length(source))


cdef bint _decompress(Slice packed, char* space, Py_ssize_t wanted) noexcept:
    """Expand LZF data (see `lzf.py`). Returns False unless it is valid and has the wanted size."""
    cdef Source source = Source(packed, False)
    cdef Py_ssize_t control, length, distance, index, size = 0
    cdef Slice literal
    while source.rest.size and not source.has_failed:
        control = _read_byte(&source)
        if control < 32:
            literal = _take(&source, control + 1)
            if size + literal.size > wanted:
                return False
            memcpy(space + size, literal.data, literal.size)
            size += literal.size
            continue
        length = 2 + (control >> 5) + (_read_byte(&source) if control >> 5 == 7 else 0)
        distance = 1 + ((control & 31) << 8) + _read_byte(&source)
        if distance > size or size + length > wanted:
            return False
        if length <= 16 <= distance and size + 16 <= wanted:  # a fixed size is faster
            memcpy(space + size, space + size - distance, 16)
        else:
            for index in range(size, size + length):
                space[index] = space[index - distance]
        size += length
    return size == wanted and not source.has_failed


cdef inline int64_t _read_length(Source* source) noexcept:
    cdef int64_t number = 0, first = _read_byte(source)
    if first < LENGTH_14_BITS:
        return first
    if first < LENGTH_32_BITS:
        return (first - LENGTH_14_BITS) << 8 | _read_byte(source)
    source.has_failed |= first != LENGTH_32_BITS
    for _ in range(4):
        number = number << 8 | _read_byte(source)
    return number


cdef inline uint64_t _read_little_endian(Source* source, int size) noexcept:
    cdef uint64_t number = 0
    cdef int index
    for index in range(size):
        number |= <uint64_t>_read_byte(source) << 8 * index
    return number


cdef inline bint _accept(Source* source, uint8_t byte) noexcept:
    """Skip the next byte if it is this one."""
    if not source.rest.size or <uint8_t>source.rest.data[0] != byte:
        return False
    _take(source, 1)
    return True


cdef inline uint8_t _read_byte(Source* source) noexcept:
    cdef Slice taken = _take(source, 1)
    return taken.data[0] if taken.size else 0


cdef inline Slice _take(Source* source, int64_t size) noexcept:
    if size > source.rest.size or size > MAX_STRING_BYTES:
        source.has_failed, size = True, 0
    source.rest.data += size
    source.rest.size -= size
    return Slice(source.rest.data - size, size)

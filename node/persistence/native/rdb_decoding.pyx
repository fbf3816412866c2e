"""Decodes runs of keys, and the elements of large containers. `rdb_values.py` is the reference.

It reports no errors. It stops before anything that is unusual, incomplete or corrupt, and `RdbReader`
continues from there.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, UINT32_MAX, int8_t, int16_t, int32_t, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from shoal.node.dataset.native cimport expiry_table, listpack_loops, sorted_sets, table
from shoal.node.dataset.native.btree_builder cimport TreeBuilder
from shoal.node.dataset.native.btree_items cimport MAX_INLINE_BYTES, Item, set_text
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, SHORT_BYTES
from shoal.node.dataset.native.listpack_texts cimport text_at
from shoal.node.dataset.native.lists cimport ListValue
from shoal.node.dataset.native.sorted_sets cimport SortedSet
from shoal.node.dataset.native.string_batch cimport UNKNOWN, StringBatch, StringRecord
from shoal.node.dataset.native.table_mapping cimport TableMapping
from shoal.node.dataset.native.table_values cimport HashValue, SetValue
from shoal.node.persistence.native.lzf_codec cimport MAX_EXPANSION, decompress_into
from shoal.node.resp.native.buffer cimport (
    MAX_INTEGER_BYTES, Buffer, Slice, format_integer, parse_integer, release, reserve, slice_of, to_bytes,
)

from shoal.node.dataset.algorithms.numbers import parse_float
from shoal.node.dataset.structures import listpack
from shoal.node.persistence import rdb_format as rdb

cdef int EXPIRY_MS = rdb.EXPIRY_MS, IDLE = rdb.IDLE, FREQUENCY = rdb.FREQUENCY
cdef int STRING = rdb.STRING, LIST = rdb.LIST, SET = rdb.SET, HASH = rdb.HASH, SORTED_SET = rdb.SORTED_SET
cdef int LIST_NODES = rdb.LIST_QUICKLIST_2, PACKED_NODE = rdb.PACKED_NODE, SET_INTSET = rdb.SET_INTSET
cdef int SET_LISTPACK = rdb.SET_LISTPACK, HASH_LISTPACK = rdb.HASH_LISTPACK
cdef int SORTED_SET_LISTPACK = rdb.SORTED_SET_LISTPACK, LISTPACK_HEADER_BYTES = listpack.HEADER_BYTES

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
    cdef Elements elements = Elements()
    cdef int kind
    values = []
    while position < stop:
        kind = _read_attributes(&source, &record)
        record.key = _read_short_string(&source, key_space)
        value = None
        if source.has_failed:
            break
        before = source
        record.value = _read_short_string(&source, value_space) if kind == STRING else Slice(b"", 0)
        if kind != STRING or source.has_failed:
            source = before
            record.value.size = 0
            value = _read_value(&source, kind, elements)
            if source.has_failed or value is None:
                break
        strings.add(&record)
        values.append(value)
        position = len(data) - source.rest.size
    return strings, values, position


cdef int _read_attributes(Source* source, StringRecord* record) noexcept:
    """Read what precedes a key. Returns the type of its value."""
    record.expiry_ms = NO_EXPIRY
    record.idle_seconds = UNKNOWN
    record.frequency = UNKNOWN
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


def decode_value(bytes body not None):
    """Decode exactly one type byte and value."""
    cdef Source source = _source_at(body, 0)
    cdef int kind = _read_byte(&source)
    value = _read_value(&source, kind, Elements())
    return None if source.has_failed or source.rest.size else value


@cython.final
@cython.internal
cdef class Elements:
    """The strings and scores of one container. Most strings are borrowed from the input."""

    cdef Buffer texts, scores
    cdef Py_ssize_t count
    cdef list owners  # of the other strings

    def __cinit__(self):
        self.owners = []

    def __dealloc__(self):
        release(&self.texts)
        release(&self.scores)

    cdef int clear(self) except -1:
        self.count = 0
        if self.owners:
            self.owners = []

    cdef Slice* extend(self, Py_ssize_t count) except NULL:
        """Add `count` strings, and return the first. The caller sets them."""
        self.count += count
        reserve(&self.scores, self.count * sizeof(double))
        return <Slice*>reserve(&self.texts, self.count * sizeof(Slice)) + self.count - count

    cdef Slice keep(self, bytes text) except *:
        self.owners.append(text)
        return slice_of(text)

    cdef char* space_for_numbers(self, Py_ssize_t count) except NULL:
        return <char*>self.keep(PyBytes_FromStringAndSize(NULL, count * MAX_INTEGER_BYTES)).data

    cdef bint read(self, Source* source, int per_element, bint has_scores) except -1:
        cdef int64_t index, count = _read_length(source)
        cdef uint64_t bits
        if not 0 < count <= MAX_ELEMENTS:
            return False
        cdef Slice* texts = self.extend(count * per_element)
        for index in range(self.count):
            if source.rest.size and <uint8_t>source.rest.data[0] >= INTEGER_8_BITS:
                texts[index] = self.keep(_read_string(source))
            else:
                texts[index] = _take(source, _read_length(source))
            if has_scores:
                bits = _read_little_endian(source, SCORE_BYTES)
                memcpy(<double*>self.scores.data + index, &bits, SCORE_BYTES)
            if source.has_failed:
                return False
        return True

    cdef bint read_listpack(self, Source* source) except -1:
        cdef Slice blob = self.keep(_read_string(source))
        cdef const uint8_t* data = <const uint8_t*>blob.data
        if source.has_failed or blob.size <= LISTPACK_HEADER_BYTES:
            return False
        cdef Py_ssize_t index, end, following, at = LISTPACK_HEADER_BYTES, count = data[4] | data[5] << 8
        if not 0 < count <= MAX_ELEMENTS - self.count:
            return False
        cdef Slice* texts = self.extend(count)
        cdef char* space = self.space_for_numbers(count)
        try:
            end = listpack_loops._checked_end(data, blob.size)
            for index in range(count):
                following = listpack_loops._checked_following(data, at, end)
                texts[index] = text_at(data, at, space + index * MAX_INTEGER_BYTES)
                at = following
        except ValueError:
            return False
        return at == end

    cdef bint read_nodes(self, Source* source) except -1:
        cdef int64_t _, count = _read_length(source)
        if not 0 < count <= MAX_NODES:
            return False
        for _ in range(count):
            if not (_accept(source, PACKED_NODE) and self.read_listpack(source)):
                return False
        return True

    cdef bint read_intset(self, Source* source) except -1:
        cdef bytes blob = _read_string(source)
        cdef Source inner = Source(slice_of(blob), source.has_failed)
        cdef int64_t width = _read_little_endian(&inner, 4), count = _read_little_endian(&inner, 4)
        cdef int64_t index, number, previous = 0
        if inner.has_failed or width not in (2, 4, 8) or inner.rest.size != width * count:
            return False
        if not 0 < count <= MAX_ELEMENTS:
            return False
        cdef Slice* texts = self.extend(count)
        cdef char* space = self.space_for_numbers(count)
        for index in range(count):
            number = <int64_t>(_read_little_endian(&inner, width) << 64 - 8 * width) >> 64 - 8 * width
            if index and number <= previous:
                return False
            texts[index] = format_integer(space + index * MAX_INTEGER_BYTES, number)
            previous = number
        return True

    cdef bint separate_scores(self) except -1:
        """Turn every second string into the score of the one before it."""
        cdef Slice* texts = <Slice*>self.texts.data
        cdef double* scores = <double*>self.scores.data
        cdef Py_ssize_t index
        cdef int64_t number
        if self.count % 2:
            return False
        self.count //= 2
        for index in range(self.count):
            texts[index] = texts[2 * index]
            if parse_integer(texts[2 * index + 1], &number):
                scores[index] = number
            elif (score := parse_float(to_bytes(texts[2 * index + 1]))) is not None:
                scores[index] = score
            else:
                return False
        return True


cdef object _read_value(Source* source, int kind, Elements elements):
    if kind == STRING:
        return _read_string(source)
    if not _read_container(source, kind, elements):
        return None
    if kind == LIST or kind == LIST_NODES:
        return _list(elements)
    if kind == HASH or kind == HASH_LISTPACK:
        return None if elements.count % 2 else _table(HashValue.__new__(HashValue), elements)
    if kind == SORTED_SET or kind == SORTED_SET_LISTPACK:
        return _sorted_set(elements)
    return _table(SetValue.__new__(SetValue), elements)


cdef bint _read_container(Source* source, int kind, Elements elements) except -1:
    elements.clear()
    if kind == LIST or kind == SET or kind == HASH or kind == SORTED_SET:
        return elements.read(source, 2 if kind == HASH else 1, kind == SORTED_SET)
    if kind == SET_LISTPACK or kind == HASH_LISTPACK:
        return elements.read_listpack(source)
    if kind == SORTED_SET_LISTPACK:
        return elements.read_listpack(source) and elements.separate_scores()
    if kind == LIST_NODES:
        return elements.read_nodes(source)
    return kind == SET_INTSET and elements.read_intset(source)


cdef object _list(Elements elements):
    cdef ListValue value = ListValue.__new__(ListValue)
    cdef TreeBuilder builder = TreeBuilder.__new__(TreeBuilder)
    cdef Slice text
    cdef Item item
    item.key = item.value = 0
    for text in (<Slice*>elements.texts.data)[:elements.count]:
        _owner = set_text(&item, text, None, MAX_INLINE_BYTES)
        builder.append(&item)
    value.elements = builder.finish()
    return value


cdef object _table(TableMapping value, Elements elements):
    cdef Py_ssize_t size = elements.count // (1 + value.data.has_values)
    return value if table.fill(&value.data, <Slice*>elements.texts.data, size) else None


cdef object _sorted_set(Elements elements):
    cdef SortedSet value = SortedSet.__new__(SortedSet)
    cdef double* scores = <double*>elements.scores.data
    return value if sorted_sets.fill(value, <Slice*>elements.texts.data, scores, elements.count) else None


def read_expiring_hash(source, earliest):
    """Read a whole hash with expiring fields, which follows its earliest expiry. Or else return None."""
    cdef bytes data = <bytes?>source.data
    cdef Source rest = _source_at(data, source.position)
    cdef int64_t index, distance, count = _read_length(&rest)
    if not 0 < count <= MAX_ELEMENTS or not 0 < earliest <= INT64_MAX - UINT32_MAX:
        return None
    cdef Elements elements = Elements()
    cdef Slice* texts = elements.extend(2 * count)
    distances = []
    for index in range(count):
        distances.append(_read_length(&rest))
        texts[2 * index] = elements.keep(_read_string(&rest))
        texts[2 * index + 1] = elements.keep(_read_string(&rest))
        if rest.has_failed:
            return None
    cdef HashValue value = _table(HashValue.__new__(HashValue), elements)
    if value is None or not any(distances):
        return None
    value.expiring()
    for index, distance in enumerate(distances):
        if distance:
            expiry_table.put(&value.times, texts[2 * index], <int64_t>earliest + distance - 1)
    source.position = len(data) - rest.rest.size
    return value


def read_elements(source, list items not None, limit, bint has_scores):
    """Append up to `limit` strings, each with the bytes of its score if it has one. Returns their number."""
    cdef bytes data = <bytes?>source.data
    cdef Py_ssize_t count = 0, wanted = min(limit, MAX_ELEMENTS), position = source.position
    cdef Source rest = _source_at(data, position)
    cdef Py_ssize_t stop = position + MAX_RUN_BYTES
    while count < wanted and position < stop:
        text = _read_string(&rest)
        score = to_bytes(_take(&rest, SCORE_BYTES)) if has_scores else None
        if rest.has_failed:
            break
        items.append(text)
        if has_scores:
            items.append(score)
        position = len(data) - rest.rest.size
        count += 1
    source.position = position
    return count


def read_array_elements(source, put, limit):
    """Give up to `limit` elements that are stored as strings to `ArrayValue.put`. See `rdb_arrays.py`."""
    cdef bytes data = <bytes?>source.data
    cdef Py_ssize_t left = min(limit, MAX_ELEMENTS), position = source.position
    cdef Source rest = _source_at(data, position)
    cdef Py_ssize_t stop = position + MAX_RUN_BYTES
    while left > 0 and position < stop:
        index = _read_length(&rest)
        text = _read_string(&rest) if _accept(&rest, STRING) else None
        if text is None or rest.has_failed or not put(index, text):
            break
        position = len(data) - rest.rest.size
        left -= 1
    source.position = position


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
    source.has_failed = not decompress_into(packed, PyBytes_AS_STRING(text), size)
    return text


cdef inline Slice _read_short_string(Source* source, char* space) noexcept:
    """An integer or a compressed string is expanded into `space`."""
    cdef int64_t packed_size
    cdef Slice text
    if _accept(source, COMPRESSED):
        packed_size = _read_length(source)
        text = Slice(space, _read_length(source))
        if text.size >= SHORT_BYTES or not decompress_into(_take(source, packed_size), space, text.size):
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
    cdef Slice taken = _take(source, size)
    cdef int index
    for index in range(taken.size):
        number |= <uint64_t><uint8_t>taken.data[index] << 8 * index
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
        source.has_failed = True
        size = 0
    source.rest.data += size
    source.rest.size -= size
    return Slice(source.rest.data - size, size)

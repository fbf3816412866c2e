"""A small hash or set in one allocation, in insertion order.

The block has three parts: the payloads of all strings, their headers (`table_layout.pxd`), and a tag for each
key. In a hash, keys and values alternate.

A tag is one byte of the key's hash. A lookup finds it with `memchr`, and adds up the preceding headers to
locate the payload. Both steps handle many bytes at a time, which a list of length-prefixed strings would not
allow. The tag of a number is its lowest byte, which its payload therefore omits.
"""

from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memchr, memcpy, memmove

from shoal.node.dataset.native cimport table_layout as layout
from shoal.node.dataset.native.allocation cimport allocated
from shoal.node.dataset.native.hash_index cimport hash_of
from shoal.node.dataset.native.table_layout cimport Encoded, borrow, is_number, payload_size
from shoal.node.resp.native.buffer cimport equals, format_integer, parse_integer

from shoal.node.dataset.structures.invariants import ensure

cdef uint64_t EVERY_OTHER_SIZE = 0x007F007F007F007FULL


cdef struct Key:
    Slice text
    Encoded encoded
    uint8_t tag


cdef struct Place:
    Py_ssize_t position  # among the keys
    Py_ssize_t offset  # of the key's payload


# --- reading -----------------------------------------------------------------------------------------


cdef bint find(TableData* table, Slice key, Text* value, Digits* digits) noexcept:
    cdef Place place
    if not _locate(table, _prepare(borrow(key)), &place):
        return False
    value[0] = _read_value(table, place, digits)
    return True


cdef Text key_at(TableData* table, Py_ssize_t position, Digits* digits) noexcept:
    return _read_key(table, _advance(table, Place(0, 0), position), digits)


cdef int visit_all(TableData* table, PairVisitor visit, void* context) except -1:
    cdef Place place = Place(0, 0)
    cdef Digits key_digits, value_digits
    while place.position < table.packed_size:
        visit(_read_key(table, place, &key_digits), _read_value(table, place, &value_digits), context)
        place = _advance(table, place, place.position + 1)
    return 0


cdef inline Key _prepare(Text key) noexcept:
    cdef int64_t number = 0
    if parse_integer(key.slice, &number) and number >= 0:
        return Key(key.slice, layout.encode_number(number >> 8), <uint8_t>number)
    return Key(key.slice, layout.encode_text(key), hash_of(key.slice) >> 56)


cdef inline bint _locate(TableData* table, Key key, Place* place) noexcept:
    cdef Py_ssize_t start = 0
    cdef uint8_t* tag
    place[0] = Place(0, 0)
    while start < table.packed_size:
        tag = <uint8_t*>memchr(_tags(table) + start, key.tag, table.packed_size - start)
        if tag is NULL:
            break
        place[0] = _advance(table, place[0], tag - _tags(table))
        if _matches(key, _headers(table, place.position)[0], table.storage.block + place.offset):
            return True
        start = place.position + 1
    return False


cdef inline bint _matches(Key key, uint8_t header, const char* payload) noexcept:
    if header != key.encoded.header:
        return False
    if is_number(header):
        return layout.decode_number(header, payload) == key.encoded.number
    return equals(layout.decode_text(header, payload).slice, key.text)


cdef inline Place _advance(TableData* table, Place start, Py_ssize_t position) noexcept:
    """Return the place of a later position."""
    cdef uint8_t* header = _headers(table, start.position)
    cdef uint8_t* end = _headers(table, position)
    cdef uint64_t eight = 0, sums = 0  # four sums of 16 bits, which a full table cannot overflow
    cdef Py_ssize_t offset = start.offset
    while end - header >= 8:
        memcpy(&eight, header, 8)
        sums += (eight & EVERY_OTHER_SIZE) + (eight >> 8 & EVERY_OTHER_SIZE)
        header += 8
    while sums:
        offset += sums & 0xFFFF
        sums >>= 16
    while header < end:
        offset += payload_size(header[0])
        header += 1
    return Place(position, offset)


cdef inline Text _read_key(TableData* table, Place place, Digits* digits) noexcept:
    cdef uint8_t header = _headers(table, place.position)[0]
    cdef char* payload = table.storage.block + place.offset
    if not is_number(header):
        return layout.decode_text(header, payload)
    cdef int64_t number = layout.decode_number(header, payload) << 8 | _tags(table)[place.position]
    return borrow(format_integer(digits.space, number))


cdef inline Text _read_value(TableData* table, Place place, Digits* digits) noexcept:
    if not table.has_values:
        return layout.no_text()
    cdef uint8_t* headers = _headers(table, place.position)
    return layout.decode(headers[1], table.storage.block + place.offset + payload_size(headers[0]), digits)


cdef inline Py_ssize_t _strings_per_key(TableData* table) noexcept:
    return 1 + table.has_values


cdef inline uint8_t* _headers(TableData* table, Py_ssize_t position) noexcept:
    return <uint8_t*>table.storage.block + table.payload_bytes + position * _strings_per_key(table)


cdef inline uint8_t* _tags(TableData* table) noexcept:
    return _headers(table, table.packed_size)


cdef inline Py_ssize_t _block_bytes(TableData* table) noexcept:
    return table.payload_bytes + table.packed_size * (_strings_per_key(table) + 1)


# --- changing ----------------------------------------------------------------------------------------


cdef int put(TableData* table, Text key, Text value) except -1:
    """Add or replace, and return whether the key is new. A new key needs a table below MAX_SIZE."""
    cdef Key prepared = _prepare(key)
    cdef Place place
    if not _locate(table, prepared, &place):
        _append(table, prepared, layout.encode(value))
        return True
    if table.has_values:
        _replace_value(table, place, layout.encode(value))
    return False


cdef int _append(TableData* table, Key key, Encoded value) except -1:
    cdef Py_ssize_t size = table.packed_size, strings = _strings_per_key(table)
    cdef Py_ssize_t added = payload_size(key.encoded.header) + payload_size(value.header)
    if not _resize(table, _block_bytes(table) + added + strings + 1):
        raise MemoryError
    cdef char* payload = table.storage.block + table.payload_bytes
    memmove(_tags(table) + added + strings, _tags(table), size)
    memmove(_headers(table, 0) + added, _headers(table, 0), size * strings)
    table.payload_bytes += added
    table.packed_size += 1
    _tags(table)[size] = key.tag
    _headers(table, size)[0] = key.encoded.header
    layout.store(payload, key.encoded)
    if table.has_values:
        _headers(table, size)[1] = value.header
        layout.store(payload + payload_size(key.encoded.header), value)
    return 0


cdef int _replace_value(TableData* table, Place place, Encoded value) except -1:
    cdef uint8_t old_header = _headers(table, place.position)[1]
    cdef Py_ssize_t start = place.offset + payload_size(_headers(table, place.position)[0])
    cdef Py_ssize_t end = start + payload_size(old_header)
    cdef Py_ssize_t growth = payload_size(value.header) - payload_size(old_header)
    if growth > 0 and not _resize(table, _block_bytes(table) + growth):
        raise MemoryError
    cdef char* block = table.storage.block
    layout.forget(old_header, block + start)
    if growth:
        memmove(block + end + growth, block + end, _block_bytes(table) - end)
        table.payload_bytes += growth
    layout.store(block + start, value)
    _headers(table, place.position)[1] = value.header
    if growth < 0:
        _resize(table, _block_bytes(table))
    return 0


cdef bint discard(TableData* table, Slice key) noexcept:
    cdef Place place
    if not _locate(table, _prepare(borrow(key)), &place):
        return False
    cdef char* payload = table.storage.block + place.offset
    cdef char* end = table.storage.block + _block_bytes(table)
    cdef uint8_t* headers = _headers(table, place.position)
    cdef Py_ssize_t removed = _forget_strings(headers, _strings_per_key(table), payload)
    end = _cut(<char*>_tags(table) + place.position, 1, end)
    end = _cut(<char*>headers, _strings_per_key(table), end)
    _cut(payload, removed, end)
    table.payload_bytes -= removed
    table.packed_size -= 1
    _resize(table, _block_bytes(table))
    return True


cdef inline char* _cut(char* start, Py_ssize_t size, char* end) noexcept:
    """Remove bytes from the block and return its new end."""
    memmove(start, start + size, end - start - size)
    return end - size


cdef Py_ssize_t _forget_strings(uint8_t* headers, Py_ssize_t count, char* payloads) noexcept:
    """Returns the size of their payloads."""
    cdef Py_ssize_t index, offset = 0
    for index in range(count):
        layout.forget(headers[index], payloads + offset)
        offset += payload_size(headers[index])
    return offset


cdef inline bint _resize(TableData* table, Py_ssize_t size) noexcept:
    """Returns False if there is no memory. A block that cannot shrink just stays larger."""
    cdef char* block = <char*>PyMem_Realloc(table.storage.block, size)
    if block is not NULL:
        table.storage.block = block
    return block is not NULL


# --- the whole table ---------------------------------------------------------------------------------


cdef bint fill(TableData* table, const Slice* strings, Py_ssize_t size) except -1:
    """See `table.fill`. This takes up to MAX_SIZE keys, and no string beyond MAX_INLINE_BYTES."""
    cdef Encoded[2 * MAX_SIZE] encoded
    cdef uint8_t[MAX_SIZE] tags
    cdef Py_ssize_t position, index, payload_bytes = 0, step = _strings_per_key(table)
    cdef uint8_t* match
    cdef Key key
    for position in range(size):
        index = position * step
        key = _prepare(borrow(strings[index]))
        tags[position] = key.tag
        encoded[index] = key.encoded
        match = tags
        while (match := <uint8_t*>memchr(match, key.tag, &tags[position] - match)) is not NULL:
            if equals(strings[(match - &tags[0]) * step], key.text):
                return False
            match += 1
        if table.has_values:
            encoded[index + 1] = layout.encode(borrow(strings[index + 1]))
    for index in range(size * step):
        payload_bytes += payload_size(encoded[index].header)
    if not _resize(table, payload_bytes + size * (step + 1)):
        raise MemoryError
    table.payload_bytes = payload_bytes
    table.packed_size = size
    cdef char* payload = table.storage.block
    for index in range(size * step):
        _headers(table, 0)[index] = encoded[index].header
        layout.store(payload, encoded[index])
        payload += payload_size(encoded[index].header)
    memcpy(_tags(table), tags, size)
    return True


cdef int copy(TableData* table, TableData* target) except -1:
    """Fill a new table."""
    cdef Py_ssize_t index
    cdef uint8_t header
    if not table.packed_size:
        return 0
    cdef char* payload = <char*>PyMem_Malloc(_block_bytes(table))
    if payload is NULL:
        raise MemoryError
    target[0] = table[0]
    target.storage.block = <char*>memcpy(payload, table.storage.block, _block_bytes(table))
    for index in range(table.packed_size * _strings_per_key(table)):
        header = _headers(table, 0)[index]
        layout.retain(header, payload)
        payload += payload_size(header)
    return 0


cdef void release(TableData* table) noexcept:
    _forget_strings(_headers(table, 0), table.packed_size * _strings_per_key(table), table.storage.block)
    PyMem_Free(table.storage.block)
    table.storage.block = NULL
    table.payload_bytes = table.packed_size = 0


cdef Py_ssize_t memory_bytes(TableData* table) noexcept:
    cdef Py_ssize_t total = allocated(_block_bytes(table))
    cdef Py_ssize_t strings = table.packed_size * _strings_per_key(table)
    cdef char* payload = table.storage.block
    cdef uint8_t header
    if strings and memchr(_headers(table, 0), layout.REFERENCE, strings) is not NULL:
        for header in _headers(table, 0)[:strings]:
            total += layout.referred_bytes(header, payload)
            payload += payload_size(header)
    return total


cdef int check(TableData* table) except -1:
    cdef Py_ssize_t position, reachable = 0
    cdef Digits digits
    cdef Place place = _advance(table, Place(0, 0), table.packed_size)
    ensure(table.packed_size <= MAX_SIZE, "a table of many keys is indexed")
    ensure(place.offset == table.payload_bytes, "the headers add up to the size of the payloads")
    for position in range(table.packed_size):
        if _locate(table, _prepare(key_at(table, position, &digits)), &place):
            reachable += place.position == position
    ensure(reachable == table.packed_size, "each key leads to its own position")
    return 0

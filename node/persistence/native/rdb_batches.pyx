"""Encodes and decodes runs of short strings. `persistence/rdb_batches.py` documents the functions.

The decoder reports no errors. It stops before anything that is unusual, incomplete or corrupt, and
`RdbReader` continues from there.
"""

from libc.stdint cimport UINT32_MAX, int8_t, int16_t, int32_t, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, SHORT_BYTES
from shoal.node.dataset.native.string_batch cimport UNKNOWN, StringBatch, StringRecord
from shoal.node.resp.native.buffer cimport (
    Buffer,
    Slice,
    append,
    contents,
    format_integer,
    release,
    reserve,
    slice_of,
    to_bytes,
)

from shoal.node.persistence import lzf, rdb_format, rdb_primitives

cdef int STRING = rdb_format.STRING, EXPIRY_MS = rdb_format.EXPIRY_MS
cdef int IDLE = rdb_format.IDLE, FREQUENCY = rdb_format.FREQUENCY
cdef int MIN_COMPRESSED_BYTES = rdb_primitives.MIN_COMPRESSED_BYTES
cdef int MIN_SAVED_BYTES = rdb_primitives.MIN_SAVED_BYTES

cdef enum:
    # The first byte of a length or a string
    LENGTH_14_BITS = 0x40
    LENGTH_32_BITS = 0x80
    LENGTH_64_BITS = 0x81
    INTEGER_8_BITS = 0xC0
    INTEGER_16_BITS = 0xC1
    INTEGER_32_BITS = 0xC2
    COMPRESSED = 0xC3


def encode_batch(StringBatch strings not None, *, bint compress):
    cdef Buffer out = Buffer(NULL, 0, 0)
    cdef Py_ssize_t offset = 0
    cdef StringRecord record
    compressor = lzf.liblzf.compress if compress else None
    try:
        reserve(&out, strings.buffer.size)
        while strings.read(&offset, &record):
            _write_record(&out, &record, compressor)
        return to_bytes(contents(&out))
    finally:
        release(&out)


cdef int _write_record(Buffer* out, const StringRecord* record, compressor) except -1:
    cdef int index
    if record.expiry_ms != NO_EXPIRY:
        _write_byte(out, EXPIRY_MS)
        for index in range(8):
            _write_byte(out, record.expiry_ms >> 8 * index)
    if record.frequency != UNKNOWN:
        _write_byte(out, FREQUENCY)
        _write_byte(out, record.frequency)
    elif record.idle_seconds != UNKNOWN:
        _write_byte(out, IDLE)
        _write_length(out, record.idle_seconds)
    _write_byte(out, STRING)
    _write_string(out, record.key, None)
    _write_string(out, record.value, compressor)


cdef inline int _write_string(Buffer* out, Slice text, compressor) except -1:
    cdef bytes packed = None
    if compressor is not None and text.size >= MIN_COMPRESSED_BYTES:
        packed = compressor(to_bytes(text), text.size - MIN_SAVED_BYTES)
    if packed is not None:
        _write_byte(out, COMPRESSED)
        _write_length(out, len(packed))
    _write_length(out, text.size)
    append(out, text if packed is None else slice_of(packed))


cdef inline int _write_length(Buffer* out, uint64_t number) except -1:
    cdef int index
    if number < 1 << 6:
        _write_byte(out, number)
    elif number < 1 << 14:
        _write_byte(out, LENGTH_14_BITS | number >> 8)
        _write_byte(out, number)
    else:
        _write_byte(out, LENGTH_32_BITS if number <= UINT32_MAX else LENGTH_64_BITS)
        for index in reversed(range(4 if number <= UINT32_MAX else 8)):
            _write_byte(out, number >> 8 * index)


cdef inline int _write_byte(Buffer* out, uint8_t byte) except -1:
    reserve(out, 1)[0] = byte
    out.size += 1


cdef struct Source:
    Slice rest
    bint has_failed  # once it is set, the results of all reads are meaningless but in bounds


def decode_batch(bytes data not None, Py_ssize_t position):
    if not 0 <= position <= len(data):
        raise IndexError("the position is outside the data")
    cdef Source source = Source(Slice(slice_of(data).data + position, len(data) - position), False)
    cdef StringBatch strings = StringBatch()
    cdef char[SHORT_BYTES] key_space, value_space
    cdef StringRecord record
    while _read_attributes(&source, &record):
        record.key = _read_string(&source, key_space)
        record.value = _read_string(&source, value_space)
        if source.has_failed:
            break
        strings.add(&record)
        position = len(data) - source.rest.size
    return strings, position


cdef bint _read_attributes(Source* source, StringRecord* record) noexcept:
    """Read what precedes a key. Returns whether its value is a string."""
    record.expiry_ms, record.idle_seconds, record.frequency = NO_EXPIRY, UNKNOWN, UNKNOWN
    if _accept(source, EXPIRY_MS):
        record.expiry_ms = _read_little_endian(source, 8)
        source.has_failed |= record.expiry_ms == NO_EXPIRY
    if _accept(source, IDLE):
        record.idle_seconds = _read_length(source)
    elif _accept(source, FREQUENCY):
        record.frequency = _read_byte(source)
    return _accept(source, STRING)


cdef Slice _read_string(Source* source, char* space) noexcept:
    """Read a short string. An integer or a compressed string is expanded into `space`."""
    if _accept(source, INTEGER_8_BITS):
        return format_integer(space, <int8_t>_read_byte(source))
    if _accept(source, INTEGER_16_BITS):
        return format_integer(space, <int16_t>_read_little_endian(source, 2))
    if _accept(source, INTEGER_32_BITS):
        return format_integer(space, <int32_t>_read_little_endian(source, 4))
    if not _accept(source, COMPRESSED):
        return _take(source, _read_length(source))
    cdef int64_t packed_size = _read_length(source)
    cdef int64_t size = _read_length(source)
    if _decompress(_take(source, packed_size), space) != size:
        source.has_failed, size = True, 0
    return Slice(space, size)


cdef int _decompress(Slice packed, char* space) noexcept:
    """Expand LZF data (see `lzf.py`) and return its size, or -1 unless it is a valid short string."""
    cdef Source source = Source(packed, False)
    cdef int control, length, distance, index, size = 0
    cdef Slice literal
    while source.rest.size and not source.has_failed:
        control = _read_byte(&source)
        if control < 32:
            literal = _take(&source, control + 1)
            if size + literal.size >= SHORT_BYTES:
                return -1
            memcpy(space + size, literal.data, literal.size)
            size += literal.size
            continue
        length = 2 + (control >> 5) + (_read_byte(&source) if control >> 5 == 7 else 0)
        distance = 1 + ((control & 31) << 8) + _read_byte(&source)
        if distance > size or size + length >= SHORT_BYTES:
            return -1
        for index in range(size, size + length):
            space[index] = space[index - distance]
        size += length
    return -1 if source.has_failed else size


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
    if size > source.rest.size or size >= SHORT_BYTES:
        source.has_failed, size = True, 0
    source.rest.data += size
    source.rest.size -= size
    return Slice(source.rest.data - size, size)

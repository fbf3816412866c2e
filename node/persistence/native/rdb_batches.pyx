"""Encodes runs of short strings, as `persistence/rdb_batches.py` does, and the elements of containers."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport UINT32_MAX, uint8_t, uint64_t
from libc.string cimport memcpy

from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, SHORT_BYTES
from shoal.node.dataset.native.string_batch cimport UNKNOWN, StringBatch, StringRecord
from shoal.node.persistence.native.lzf_codec cimport compress_into
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, contents, release, reserve, slice_of, to_bytes,
)

from shoal.node.persistence import lzf, rdb_format, rdb_primitives

cdef int STRING = rdb_format.STRING, EXPIRY_MS = rdb_format.EXPIRY_MS
cdef int IDLE = rdb_format.IDLE, FREQUENCY = rdb_format.FREQUENCY
cdef int MIN_COMPRESSED_BYTES = lzf.MIN_COMPRESSED_BYTES
cdef int MIN_SAVED_BYTES = rdb_primitives.MIN_SAVED_BYTES
cdef object _encode_string = rdb_primitives.encode_string

cdef enum:
    ONE_BYTE_LENGTHS = 1 << 6
    TWO_BYTE_LENGTHS = 1 << 14

cdef enum:
    # The first byte of a length or a string
    LENGTH_14_BITS = 0x40
    LENGTH_32_BITS = 0x80
    LENGTH_64_BITS = 0x81
    COMPRESSED = 0xC3


def encode_batch(StringBatch strings not None, *, bint compress):
    cdef Buffer out = Buffer(NULL, 0, 0)
    cdef Py_ssize_t offset = 0
    cdef StringRecord record
    try:
        reserve(&out, strings.buffer.size)
        while strings.read(&offset, &record):
            _write_record(&out, &record, compress)
        return to_bytes(contents(&out))
    finally:
        release(&out)


cdef int _write_record(Buffer* out, const StringRecord* record, bint compress) except -1:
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
    _write_string(out, record.key, False)
    _write_string(out, record.value, compress)


cdef inline int _write_string(Buffer* out, Slice text, bint compress) except -1:
    cdef char[SHORT_BYTES] space
    cdef Slice packed = Slice(&space[0], -1)
    if compress and MIN_COMPRESSED_BYTES <= text.size <= SHORT_BYTES:
        packed.size = compress_into(text, space, text.size - MIN_SAVED_BYTES)
    if packed.size >= 0:
        _write_byte(out, COMPRESSED)
        _write_length(out, packed.size)
    _write_length(out, text.size)
    append(out, text if packed.size < 0 else packed)


cdef inline int _write_length(Buffer* out, uint64_t number) except -1:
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

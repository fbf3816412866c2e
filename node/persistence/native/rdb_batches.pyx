"""Encodes runs of short strings. `persistence/rdb_batches.py` is the reference."""

from libc.stdint cimport UINT32_MAX, uint8_t, uint64_t

from shoal.node.dataset.native.key_entry cimport NO_EXPIRY
from shoal.node.dataset.native.string_batch cimport UNKNOWN, StringBatch, StringRecord
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, contents, release, reserve, slice_of, to_bytes,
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

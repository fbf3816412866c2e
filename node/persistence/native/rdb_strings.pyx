"""Encodes and decodes the elements of containers whose length fits in one byte. Python handles the others."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t
from libc.string cimport memcpy

from shoal.node.resp.native.buffer cimport Slice, slice_of, to_bytes

from shoal.node.persistence.rdb_primitives import MIN_COMPRESSED_BYTES, encode_string

cdef enum:
    SHORT_BYTES = 64
    MAX_STRINGS_PER_CALL = 4096  # other threads run between calls


def encode_each(encoder, strings, /):
    """The same as `map(encoder, strings)`."""
    cdef Py_ssize_t limit = SHORT_BYTES if encoder is encode_string else MIN_COMPRESSED_BYTES
    for text in strings:
        if type(text) is bytes and len(<bytes>text) < limit:
            yield _with_length(slice_of(<bytes>text))
        else:
            yield encoder(text)


cdef bytes _with_length(Slice text):
    cdef bytes encoded = PyBytes_FromStringAndSize(NULL, 1 + text.size)
    PyBytes_AS_STRING(encoded)[0] = text.size
    memcpy(PyBytes_AS_STRING(encoded) + 1, text.data, text.size)
    return encoded


def read_short_strings(source, list items not None, limit):
    """Append up to `limit` strings and return their number. Stops before one that is long or incomplete."""
    cdef bytes owner = <bytes?>source.data
    cdef Slice data = slice_of(owner)
    cdef Py_ssize_t size, count = 0, position = source.position, wanted = min(limit, MAX_STRINGS_PER_CALL)
    while count < wanted and 0 <= position < data.size:
        size = <uint8_t>data.data[position]
        if size >= SHORT_BYTES or position + size >= data.size:
            break
        items.append(to_bytes(Slice(data.data + position + 1, size)))
        position += 1 + size
        count += 1
    source.position = position
    return count

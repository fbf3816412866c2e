"""Encodes the elements of containers whose length fits in two bytes. Python handles the others."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.string cimport memcpy

from shoal.node.resp.native.buffer cimport Slice, slice_of

from shoal.node.persistence.rdb_primitives import MIN_COMPRESSED_BYTES, encode_string

cdef enum:
    ONE_BYTE_LENGTHS = 1 << 6
    TWO_BYTE_LENGTHS = 1 << 14
    LENGTH_14_BITS = 0x40


def encode_each(encoder, strings, /):
    """The same as `map(encoder, strings)`."""
    cdef Py_ssize_t limit = TWO_BYTE_LENGTHS if encoder is encode_string else MIN_COMPRESSED_BYTES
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

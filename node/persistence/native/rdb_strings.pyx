"""Encodes the elements of containers whose length fits in one byte. Python handles the others."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.string cimport memcpy

from shoal.node.resp.native.buffer cimport Slice, slice_of

from shoal.node.persistence.rdb_primitives import MIN_COMPRESSED_BYTES, encode_string

cdef enum:
    SHORT_BYTES = 64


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

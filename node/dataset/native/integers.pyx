"""The parsers of `algorithms/numbers.py` that nearly every handler calls."""

from cpython.conversion cimport PyOS_string_to_double
from libc.stdint cimport int64_t

from shoal.node.resp.native cimport buffer
from shoal.node.resp.native.buffer cimport Slice

from shoal.node.resp.replies import NOT_AN_INTEGER, CommandError

cdef enum:
    MAX_PLAIN_BYTES = 32


cpdef parse_integer(text):
    cdef int64_t number
    return number if buffer.parse_integer(Slice(<const char*>text, len(text)), &number) else None


def require_integer(text, error=NOT_AN_INTEGER):
    if (number := parse_integer(text)) is None:
        raise CommandError(error)
    return number


def parse_plain_decimal(text):
    cdef const char* data = text
    cdef Py_ssize_t position, digits = 0, points = 0
    if len(text) >= MAX_PLAIN_BYTES:
        return None
    for position in range(data[0] == c'-', len(text)):
        if c'0' <= data[position] <= c'9':
            digits += 1
        elif data[position] == c'.':
            points += 1
        else:
            return None
    return PyOS_string_to_double(data, NULL, NULL) if digits and points <= 1 else None

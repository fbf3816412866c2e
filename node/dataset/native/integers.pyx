"""The conversions of `algorithms/numbers.py` and `types/stream_ids.py` that many handlers call."""

from cpython.conversion cimport PyOS_string_to_double
from cpython.long cimport PyLong_AsLongLongAndOverflow, PyLong_AsUnsignedLongLongMask
from libc.stdint cimport int64_t, uint64_t

from shoal.node.resp.native cimport buffer
from shoal.node.resp.native.buffer cimport MAX_INTEGER_BYTES, Slice, format_integer, to_bytes

from shoal.node.resp.replies import NOT_AN_INTEGER, CommandError

cdef enum:
    MAX_PLAIN_BYTES = 32


def as_int64(number, /):
    return <int64_t>PyLong_AsUnsignedLongLongMask(number)


def format_id(entry_id, /):
    cdef char[2 * MAX_INTEGER_BYTES + 1] space
    cdef int overflows
    cdef int64_t milliseconds = PyLong_AsLongLongAndOverflow(entry_id >> 64, &overflows)
    cdef int64_t sequence = <int64_t>PyLong_AsUnsignedLongLongMask(entry_id)
    if overflows or sequence < 0:
        return b"%d-%d" % (entry_id >> 64, <uint64_t>sequence)
    cdef Py_ssize_t dash = format_integer(space, milliseconds).size
    space[dash] = c'-'
    return to_bytes(Slice(&space[0], dash + 1 + format_integer(&space[dash + 1], sequence).size))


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

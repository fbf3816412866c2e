"""The two functions of `algorithms/numbers.py` that nearly every handler calls."""

from libc.stdint cimport int64_t

from shoal.node.resp.native cimport buffer
from shoal.node.resp.native.buffer cimport Slice

from shoal.node.resp.replies import NOT_AN_INTEGER, CommandError


cpdef parse_integer(text):
    cdef int64_t number
    return number if buffer.parse_integer(Slice(<const char*>text, len(text)), &number) else None


def require_integer(text, error=NOT_AN_INTEGER):
    if (number := parse_integer(text)) is None:
        raise CommandError(error)
    return number

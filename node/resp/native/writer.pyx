"""The one function of `writer.pxd` that is too long to be inlined."""

from libc.math cimport fabs, rint, signbit
from libc.string cimport memmove

from shoal.node.resp.native.buffer cimport slice_of

from shoal.node.resp.floats import format_float


cdef int write_double(Buffer* out, double number, int resp) except -1:
    if fabs(number) < 1e18 and number == <int64_t>number and (number != 0 or not signbit(number)):
        if resp == 3:
            return write_header(out, c',', <int64_t>number)
        return write_bulk_integer(out, <int64_t>number)
    cdef char[MAX_INTEGER_BYTES] space
    cdef Slice text = _short_decimal(space, number)
    if not text.size:
        formatted = <bytes?>format_float(number)
        text = slice_of(formatted)
    if resp != 3:
        return write_bulk(out, text)
    append(out, literal(b","))
    append(out, text)
    return append(out, literal(b"\r\n"))


cdef Slice _short_decimal(char* space, double number) noexcept:
    """Format a number of at least 1 with up to 6 decimals and 15 digits. For any other, the result is empty.

    No two such decimals are the same double. So the first that reads back as the number is the shortest.
    """
    cdef double scaled, scale = 1
    cdef int decimals
    cdef Slice text
    for decimals in range(1, 7):
        scale *= 10
        scaled = rint(number * scale)
        if not scale <= fabs(scaled) < 1e15:
            break
        if scaled / scale == number:
            text = format_integer(space, <int64_t>scaled)
            memmove(space + text.size - decimals + 1, space + text.size - decimals, decimals)
            space[text.size - decimals] = c'.'
            return Slice(space, text.size + 1)
    return Slice(space, 0)

"""The one function of `writer.pxd` that is too long to be inlined."""

from libc.math cimport fabs, signbit

from shoal.node.resp.native.buffer cimport slice_of

from shoal.node.resp.floats import format_float


cdef int write_double(Buffer* out, double number, int resp) except -1:
    if fabs(number) < 1e18 and number == <int64_t>number and (number != 0 or not signbit(number)):
        if resp == 3:
            return write_header(out, c',', <int64_t>number)
        return write_bulk_integer(out, <int64_t>number)
    cdef bytes text = format_float(number)
    if resp != 3:
        return write_bulk(out, slice_of(text))
    append(out, literal(b","))
    append(out, slice_of(text))
    return append(out, literal(b"\r\n"))

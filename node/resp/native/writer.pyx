"""The one function of `writer.pxd` that is too long to be inlined."""

from shoal.node.resp.native.floats cimport MAX_FLOAT_BYTES, float_text


cdef int write_double(Buffer* out, double number, int resp) except -1:
    cdef char[MAX_FLOAT_BYTES] space
    cdef Slice text = float_text(space, number)
    if resp != 3:
        return write_bulk(out, text)
    append(out, literal(b","))
    append(out, text)
    return append(out, literal(b"\r\n"))

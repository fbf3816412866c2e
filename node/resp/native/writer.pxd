# Appends RESP values to a buffer. `resp` is the protocol version, 2 or 3.

from libc.stdint cimport int64_t
from libc.string cimport memcpy

from shoal.node.resp.native.buffer cimport (
    MAX_INTEGER_BYTES, Buffer, Slice, append, format_integer, literal, reserve,
)


cdef int write_double(Buffer* out, double number, int resp) except -1


cdef inline int write_header(Buffer* out, char mark, int64_t number) except -1:
    cdef char* start = reserve(out, MAX_INTEGER_BYTES + 3)
    cdef Py_ssize_t size = 1 + format_integer(start + 1, number).size
    start[0] = mark
    memcpy(start + size, b"\r\n", 2)
    out.size += size + 2
    return 0


cdef inline int write_bulk(Buffer* out, Slice text) except -1:
    write_header(out, c'$', text.size)
    cdef char* start = reserve(out, text.size + 2)
    memcpy(start, text.data, text.size)
    memcpy(start + text.size, b"\r\n", 2)
    out.size += text.size + 2
    return 0


cdef inline int write_bulk_integer(Buffer* out, int64_t number) except -1:
    cdef char[MAX_INTEGER_BYTES] space
    return write_bulk(out, format_integer(space, number))


cdef inline int write_integer(Buffer* out, int64_t number) except -1:
    return write_header(out, c':', number)


cdef inline int write_array(Buffer* out, Py_ssize_t count) except -1:
    return write_header(out, c'*', count)


cdef inline int write_map(Buffer* out, Py_ssize_t pairs, int resp) except -1:
    return write_header(out, c'%', pairs) if resp == 3 else write_array(out, 2 * pairs)


cdef inline int write_set(Buffer* out, Py_ssize_t count, int resp) except -1:
    return write_header(out, c'~' if resp == 3 else c'*', count)


cdef inline int write_null(Buffer* out, int resp) except -1:
    return append(out, literal(b"_\r\n") if resp == 3 else literal(b"$-1\r\n"))


cdef inline int write_null_array(Buffer* out, int resp) except -1:
    return append(out, literal(b"_\r\n") if resp == 3 else literal(b"*-1\r\n"))


cdef inline int write_ok(Buffer* out) except -1:
    return append(out, literal(b"+OK\r\n"))

"""Converts the common values of a script that uses RESP2. `scripting/conversion.py` is the reference."""

from libc.stdint cimport int64_t
from libc.string cimport memchr

from shoal.node.resp.native.buffer cimport (
    MAX_INTEGER_BYTES, equals, format_integer, literal, parse_integer, slice_of, to_bytes,
)
from shoal.node.resp.native.parser cimport parse_bulk, parse_header
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer, write_null, write_ok

from shoal.node.resp.floats import format_lua_number
from shoal.node.scripting.conversion import encoded_to_lua

cdef double MAX_EXACT = 2.0**53


cdef list encode_arguments(tuple args):
    """Convert the arguments of `redis.call` to bytes. Returns None unless all are strings or numbers."""
    cdef Py_ssize_t position
    argv = list(args)
    for position, arg in enumerate(args):
        if type(arg) is int or type(arg) is float:
            argv[position] = _format_number(arg)
        elif type(arg) is not bytes:
            return None
    return argv


cdef bytes _format_number(double number):
    cdef char[MAX_INTEGER_BYTES] space
    if -MAX_EXACT < number < MAX_EXACT and number == <int64_t>number:
        return to_bytes(format_integer(space, <int64_t>number))
    return format_lua_number(number)


# --- the replies of commands -------------------------------------------------------------------------


cdef object to_lua(Slice reply, interpreter):
    """Convert one complete reply to the form that `received` in `lua/replies.lua` expects."""
    cdef const char* at = reply.data
    cdef const char* end = at + reply.size
    cdef Py_ssize_t _, count = 0
    if equals(reply, literal(b"+OK\r\n")):
        return True
    if at[0] == c'+':
        return b"+", True, to_bytes(Slice(at + 1, reply.size - 3))
    if (value := _take_scalar(&at, end)) is not None:
        return value
    at = parse_header(at, end, c'*', &count)
    if at is not NULL:
        values = [_take_scalar(&at, end) for _ in range(count)]
        if at == end:
            return b"*", True, interpreter.new_table(values)
    return encoded_to_lua(to_bytes(reply), interpreter.new_table)


cdef object _take_scalar(const char** at, const char* end):
    """Read a string, an integer or a null, and advance `at`. For any other type, return None."""
    cdef Slice text
    cdef int64_t number
    cdef const char* start = at[0]
    cdef const char* rest = parse_bulk(start, end, &text)
    if rest is not NULL:
        at[0] = rest
        return to_bytes(text)
    rest = <const char*>memchr(start, c'\r', end - start)
    if rest is NULL or not parse_integer(Slice(start + 1, rest - start - 1), &number):
        return None
    if start[0] == c':':
        at[0] = rest + 2
        return number
    if start[0] == c'$' and number == -1:
        at[0] = rest + 2
        return False
    return None


# --- the results of scripts --------------------------------------------------------------------------


cdef bint write_result(Buffer* out, result, int resp, Py_ssize_t max_bytes) except -1:
    """Encode scalars, OK and arrays from `finished` in `lua/running.lua`. Otherwise return False."""
    if type(result) is not tuple:
        return _write_scalar(out, result, resp, max_bytes)
    cdef tuple parts = <tuple>result
    cdef Slice marks = slice_of(<bytes?>parts[0])
    cdef Py_ssize_t index, position = 2
    cdef char mark
    if parts[1]:  # the values are in a table
        return False
    for index in range(marks.size):
        mark = marks.data[index]
        if mark == c'[':
            write_array(out, _count_elements(marks, index + 1))
        elif mark in b"tfn":
            _write_scalar(out, mark == c't', resp, max_bytes)
        elif mark == c'+' and parts[position] == b"OK":
            write_ok(out)
            position += 1
        elif mark in b"si" and _write_scalar(out, parts[position], resp, max_bytes):
            position += 1
        elif mark != c']':
            return False
    return out.size <= max_bytes


cdef Py_ssize_t _count_elements(Slice marks, Py_ssize_t first) noexcept:
    """The length of the array whose elements start at `first`."""
    cdef Py_ssize_t index, count = 0, depth = 0
    for index in range(first, marks.size):
        if depth == 0 and marks.data[index] == c']':
            break
        count += depth == 0
        depth += (marks.data[index] == c'[') - (marks.data[index] == c']')
    return count


cdef bint _write_scalar(Buffer* out, value, int resp, Py_ssize_t max_bytes) except -1:
    cdef double number
    if type(value) is bytes and out.size + len(<bytes>value) <= max_bytes:
        write_bulk(out, slice_of(<bytes>value))
    elif type(value) is int or type(value) is float or value is True:
        number = value
        if not -MAX_EXACT < number < MAX_EXACT:
            return False
        write_integer(out, <int64_t>number)
    elif value is None or value is False:
        write_null(out, resp)
    else:
        return False
    return True

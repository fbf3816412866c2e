# Parses commands in the one spelling that `encode_command` produces, without copying them.
#
# Each inline function takes the unread bytes as [at, end) and returns the start of the rest. It returns NULL
# for incomplete input and for any other spelling, valid or not. `IncrementalParser` deals with those.

from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    MAX_LENGTH_DIGITS = 9


cdef list take_command(Slice* rest)
cdef Py_ssize_t missing_bytes(Slice data, Py_ssize_t max_count, Py_ssize_t max_bytes) noexcept


cdef inline const char* parse_header(const char* at, const char* end, char mark, Py_ssize_t* length) noexcept:
    if end - at < 4 or at[0] != mark:
        return NULL
    cdef Py_ssize_t number = 0, digits = 0, most = min(end - at - 3, <Py_ssize_t>MAX_LENGTH_DIGITS)
    at += 1
    while digits < most and c'0' <= at[digits] <= c'9':
        number = number * 10 + (at[digits] - c'0')
        digits += 1
    if digits == 0 or (digits > 1 and at[0] == c'0') or at[digits] != c'\r' or at[digits + 1] != c'\n':
        return NULL
    length[0] = number
    return at + digits + 2


cdef inline const char* parse_bulk(const char* at, const char* end, Slice* text) noexcept:
    cdef Py_ssize_t size = 0
    at = parse_header(at, end, c'$', &size)
    if at is NULL or end - at < size + 2 or at[size] != c'\r' or at[size + 1] != c'\n':
        return NULL
    text[0] = Slice(at, size)
    return at + size + 2

"""Parses commands into Python lists. It takes the place of `FastParser`."""

from shoal.node.resp.native.buffer cimport slice_of, to_bytes


def parse_leading(bytes data not None):
    """Return the leading commands of a read, and the remainder."""
    cdef Slice rest = slice_of(data)
    commands = []
    while (argv := take_command(&rest)) is not None:
        commands.append(argv)
    return commands, to_bytes(rest) if commands else data


def parse_at(bytes data not None, Py_ssize_t position):
    """Return the command at `position` and its end, or None."""
    if not 0 <= position <= len(data):
        raise IndexError(position)
    cdef Slice rest = Slice(slice_of(data).data + position, len(data) - position)
    argv = take_command(&rest)
    return None if argv is None else (argv, len(data) - rest.size)


cdef list take_command(Slice* rest):
    """Remove the first command from `rest` and return a copy of its arguments, or return None."""
    cdef Py_ssize_t count = 0
    cdef Slice argument
    cdef const char* end = rest.data + rest.size
    cdef const char* at = parse_header(rest.data, end, c'*', &count)
    if at is NULL or count == 0:
        return None
    argv = []
    for _ in range(count):
        at = parse_bulk(at, end, &argument)
        if at is NULL:
            return None
        argv.append(to_bytes(argument))
    rest[0] = Slice(at, end - at)
    return argv


cdef Py_ssize_t missing_bytes(Slice data, Py_ssize_t max_count, Py_ssize_t max_bytes) noexcept:
    """The least that is missing, if this starts a command that keeps to these limits so far. Otherwise 0."""
    cdef Py_ssize_t count = 0, size = 0
    cdef Slice argument
    cdef const char* end = data.data + data.size
    cdef const char* at = parse_header(data.data, end, c'*', &count)
    cdef const char* following
    if at is NULL:
        return _is_unfinished_header(data.data, end, c'*')
    for _ in range(count if count <= max_count and data.size < max_bytes else 0):
        if (following := parse_header(at, end, c'$', &size)) is NULL:
            return _is_unfinished_header(at, end, c'$')
        if end - following < size + 2:
            size += following + 2 - end
            return size if data.size + size <= max_bytes else 0
        if (at := parse_bulk(at, end, &argument)) is NULL:
            break
    return 0


cdef bint _is_unfinished_header(const char* at, const char* end, char mark) noexcept:
    cdef Py_ssize_t index, size = end - at
    if size > 1 and end[-1] == c'\r':
        size -= 1
    for index in range(1, min(size, <Py_ssize_t>MAX_LENGTH_DIGITS + 1)):
        if not c'0' <= at[index] <= c'9':
            return False
    return size == 0 or (at[0] == mark and size <= MAX_LENGTH_DIGITS + 1)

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

# The one way in which compiled code reads requests: from a client's bytes, or from what Python has parsed.

from libc.stdint cimport int64_t

from shoal.node.resp.native.buffer cimport Buffer, Slice, release, slice_of, to_bytes
from shoal.node.resp.native.parser cimport parse_bulk, parse_header
from shoal.node.server.native.meter cimport header_bytes

cdef enum:
    MAX_KEPT_BYTES = 64 * 1024  # a larger buffer is freed after use

cdef enum:
    # Results of a check that are not slots
    REFUSED = -1
    NO_SLOT = -3


cdef struct Request:
    void* command  # a borrowed `Command`
    const Slice* argv
    int argc
    int slot  # of the first key
    bint spans_slots  # only a single shard allows that
    Slice encoded  # the bytes that the client sent. If they are not at hand, only their size.
    Py_ssize_t reply_bytes
    int64_t nanoseconds  # only in a transaction


cdef struct Share:
    # What a client may run in this turn, and how far it has come. To look ahead, read from a copy.
    Slice data
    void* parsed  # NULL, or a borrowed sequence of argument lists in place of `data`
    Py_ssize_t count, size  # of the commands that have been read
    Py_ssize_t max_count, max_output_bytes
    int64_t until_ns  # 0 until the first command starts
    bint may_have_grown  # whether Python has run a command that may have changed the client


cdef inline Share share_of(parsed, Py_ssize_t max_output_bytes) except *:
    return Share(Slice(NULL, 0), <void*>parsed, 0, 0, len(parsed), max_output_bytes, 0, False)


cdef inline Slice unread(const Share* share) noexcept:
    return Slice(share.data.data + share.size, share.data.size - share.size)


cdef inline void skip(Share* share, const Request* request) noexcept:
    """Go past a request that was read from a copy."""
    share.count += 1
    share.size += request.encoded.size


cdef inline bint read_name(const Share* share, Slice* name) except -1:
    """Find the name of the next command, without going past it."""
    if share.count == share.max_count:
        return False
    if share.parsed is NULL:
        return parse_name(unread(share), name) is not NULL
    word = (<object>share.parsed)[share.count][0]
    if type(word) is bytes:
        name[0] = slice_of(<bytes>word)
    return type(word) is bytes


cdef inline bint read(Share* share, Request* request, Slice* argv, Py_ssize_t room) except -1:
    """Read the next command into `request`, if it is complete and `argv` has room for its arguments."""
    if share.count == share.max_count:
        return False
    request.argv = argv
    if share.parsed is NULL:
        if not _parse(unread(share), request, argv, room):
            return False
    elif not _borrow(<list?>(<object>share.parsed)[share.count], request, argv, room):
        return False
    skip(share, request)
    return True


cdef inline bint _parse(Slice data, Request* request, Slice* argv, Py_ssize_t room) noexcept:
    cdef Py_ssize_t index, argc = 0
    cdef const char* end = data.data + data.size
    cdef const char* at = parse_header(data.data, end, c'*', &argc)
    if at is NULL or not 0 < argc <= room:
        return False
    for index in range(argc):
        at = parse_bulk(at, end, &argv[index])
        if at is NULL:
            return False
    request.argc = argc
    request.encoded = Slice(data.data, at - data.data)
    return True


cdef inline bint _borrow(list words, Request* request, Slice* argv, Py_ssize_t room) except -1:
    cdef Py_ssize_t index
    if not 0 < len(words) <= room:
        return False
    for index, word in enumerate(words):
        if type(word) is not bytes:
            return False
        argv[index] = slice_of(<bytes>word)
    request.argc = len(words)
    request.encoded = Slice(NULL, encoded_size(argv, len(words)))
    return True


cdef inline const char* parse_name(Slice data, Slice* name) noexcept:
    """Find the name of the first command. Returns where its arguments start, or NULL."""
    cdef Py_ssize_t argc
    cdef const char* at = parse_header(data.data, data.data + data.size, c'*', &argc)
    if at is NULL:
        return NULL
    return parse_bulk(at, data.data + data.size, name)


cdef inline Py_ssize_t encoded_size(const Slice* argv, Py_ssize_t argc) noexcept:
    cdef Py_ssize_t index, size = header_bytes(argc)
    for index in range(argc):
        size += header_bytes(argv[index].size) + argv[index].size + 2
    return size


cdef inline list arguments_of(const Slice* argv, Py_ssize_t argc):
    return [to_bytes(argv[index]) for index in range(argc)]


cdef inline void trim(Buffer* buffer) noexcept:
    if buffer.capacity > MAX_KEPT_BYTES:
        release(buffer)

"""Encodes the common types of reply. `resp/writer.py` encodes the others, and is the reference."""

from cpython.long cimport PyLong_AsLongLongAndOverflow

from shoal.node.resp.native.buffer cimport append, contents, literal, release, slice_of, to_bytes
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_double, write_integer, write_map, write_null, write_ok, write_set,
)

from shoal.node.resp import replies

cdef enum:
    MAX_DEPTH = 32
    # A larger reply is left to Python, which lets the heartbeat thread run meanwhile.
    MAX_ITEMS = 100_000
    MAX_BYTES = 8 * 1024 * 1024
    # A longer string is left to Python, which copies it once instead of twice.
    MAX_STRING_BYTES = 64 * 1024

cdef object OK = replies.OK, BulkStrings = replies.BulkStrings, BulkPairs = replies.BulkPairs
cdef object SetReply = replies.SetReply, NO_REPLY = replies.NO_REPLY
cdef object Status = replies.Status, CommandError = replies.CommandError


def encode_common(reply, int resp):
    """Return the bytes of a reply, or None if it contains a type that is not handled here."""
    cdef Buffer out = Buffer(NULL, 0, 0)
    try:
        return to_bytes(contents(&out)) if _write(&out, reply, resp, 0) else None
    finally:
        release(&out)


def encode_words(words):
    """`encode_common` for a command, which may hold nothing but strings."""
    for word in words:
        if type(word) is not bytes:
            return None
    return encode_common(words, 2)


cdef bint write_reply(Buffer* out, reply, int resp) except -1:
    """Like `encode_common`. If the result is False, discard what was written."""
    return _write(out, reply, resp, 0)


cdef bint _write(Buffer* out, reply, int resp, int depth) except -1:
    cdef int overflows
    cdef object kind = type(reply)
    if kind is bytes and len(<bytes>reply) <= MAX_STRING_BYTES:
        write_bulk(out, slice_of(<bytes>reply))
    elif kind is int:
        write_integer(out, PyLong_AsLongLongAndOverflow(reply, &overflows))
        return not overflows
    elif reply is OK:
        write_ok(out)
    elif reply is None:
        write_null(out, resp)
    elif kind is Status:
        return _write_line(out, b"+", <bytes>reply)
    elif kind is CommandError:
        return _write_line(out, b"-", <bytes>reply.text) if isinstance(reply.text, bytes) else False
    elif kind is float:
        write_double(out, reply, resp)
    elif kind is list or kind is tuple or kind is BulkStrings:
        write_array(out, len(reply))
        return _write_all(out, reply, resp, depth + 1)
    elif kind is SetReply and type(reply.members) is list:
        write_set(out, len(reply.members), resp)
        return _write_all(out, reply.members, resp, depth + 1)
    elif kind is BulkPairs and len(reply) % 2 == 0:
        write_map(out, len(reply) // 2, resp)
        return _write_all(out, reply, resp, depth + 1)
    elif kind is dict:
        write_map(out, len(<dict>reply), resp)
        return _write_all(out, [item for pair in (<dict>reply).items() for item in pair], resp, depth + 1)
    else:
        return reply is NO_REPLY
    return True


cdef bint _write_line(Buffer* out, const char* mark, bytes text) except -1:
    """Python replaces line breaks."""
    if c'\r' in text or c'\n' in text:
        return False
    append(out, literal(mark))
    append(out, slice_of(text))
    append(out, literal(b"\r\n"))
    return True


cdef bint _write_all(Buffer* out, items, int resp, int depth) except -1:
    if depth > MAX_DEPTH or len(items) > MAX_ITEMS:
        return False
    for item in items:
        if out.size > MAX_BYTES or not _write(out, item, resp, depth):
            return False
    return True

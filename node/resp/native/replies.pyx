"""Encodes replies. `resp/writer.py` is the reference, and encodes those that are very long or rare."""

from cpython.long cimport PyLong_AsLongLongAndOverflow

from shoal.node.resp.native.buffer cimport Slice, append, contents, literal, release, slice_of, to_bytes
from shoal.node.resp.native.writer cimport (
    write_array, write_bulk, write_double, write_header, write_integer, write_map, write_null, write_ok,
    write_set,
)

from shoal.node.resp import replies

cdef enum:
    MAX_DEPTH = 32
    # A larger reply is left to Python, which lets the heartbeat thread run meanwhile.
    MAX_ITEMS = 100_000
    MAX_BYTES = 8 * 1024 * 1024
    # A longer string is left to Python, which copies it once instead of twice.
    MAX_STRING_BYTES = 64 * 1024

cdef object OK = replies.OK, NO_REPLY = replies.NO_REPLY, NULL_ARRAY = replies.NULL_ARRAY
cdef object BulkStrings = replies.BulkStrings, BulkPairs = replies.BulkPairs, SetReply = replies.SetReply
cdef object Status = replies.Status, CommandError = replies.CommandError, Decimal = replies.Decimal
cdef object Pairs = replies.Pairs, PairList = replies.PairList, ByKey = replies.ByKey
cdef object Push = replies.Push, Pushes = replies.Pushes, Verbatim = replies.Verbatim
cdef object Encodable = replies.Encodable, FramedBulkStrings = replies.FramedBulkStrings


def encode_common(reply, int resp):
    """Return the bytes of a reply, or None if it contains a type that is not handled here."""
    cdef Buffer out = Buffer(NULL, 0, 0)
    try:
        return to_bytes(contents(&out)) if write_reply(&out, reply, resp) else None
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
    try:
        return _write(out, reply, resp, 0)
    except (KeyError, TypeError, ValueError, AttributeError):  # Python explains what is wrong with it
        return False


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
    elif kind is dict:
        return _write_dict(out, <dict>reply, resp, depth + 1)
    elif kind is bool:
        return _write_line(out, b"#", b"t" if reply else b"f") if resp == 3 else _write(out, +reply, resp, 0)
    elif kind is Decimal and resp == 3:
        return _write_line(out, b",", <bytes>reply)
    elif kind is Decimal or (kind is bytearray and len(<bytearray>reply) <= MAX_STRING_BYTES):
        write_bulk(out, Slice(<const char*>reply, len(reply)))
    elif reply is NULL_ARRAY:
        append(out, literal(b"_\r\n" if resp == 3 else b"*-1\r\n"))
    else:
        return reply is NO_REPLY or _write_compound(out, reply, resp, depth + 1)
    return True


cdef bint _write_compound(Buffer* out, reply, int resp, int depth) except -1:
    cdef object kind = type(reply)
    if kind is SetReply:
        write_set(out, len(reply.members), resp)
        return _write_all(out, reply.members, resp, depth)
    if kind is BulkPairs and len(reply) % 2 == 0:
        write_map(out, len(reply) // 2, resp)
        return _write_all(out, reply, resp, depth)
    if kind is Pairs or (kind is ByKey and resp == 3):
        pairs = reply.items
        write_map(out, len(pairs), resp)
        return _write_pairs(out, pairs, len(pairs), False, resp, depth)
    if kind is ByKey:
        return _write(out, reply.items, resp, depth)
    if kind is PairList and len(reply.keys) == len(reply.values):
        write_array(out, len(reply.keys) * (1 if resp == 3 else 2))
        return _write_pairs(out, zip(reply.keys, reply.values), len(reply.keys), resp == 3, resp, depth)
    if kind is Push or kind is Pushes:
        for message in (reply.elements,) if kind is Push else reply.messages:
            write_header(out, c'>' if resp == 3 else c'*', len(message))
            if not _write_all(out, message, resp, depth):
                return False
        return True
    if kind is FramedBulkStrings and depth > 1:  # Python joins a whole reply with one copy less
        write_array(out, reply.count)
        for part in reply.parts:
            append(out, slice_of(<bytes?>part))
        return True
    if kind is Encodable and len(parts := reply.parts) == 1 and len(parts[0]) <= MAX_STRING_BYTES:
        append(out, slice_of(<bytes?>parts[0]))
        return True
    if kind is Encodable and depth > 1:
        append(out, slice_of(<bytes?>reply.encode(resp)))
        return True
    return kind is Verbatim and resp == 2 and _write(out, reply.text, resp, depth)


cdef bint _write_dict(Buffer* out, dict reply, int resp, int depth) except -1:
    if depth > MAX_DEPTH or len(reply) > MAX_ITEMS:
        return False
    write_map(out, len(reply), resp)
    for key, value in reply.items():
        if out.size > MAX_BYTES or not (_write(out, key, resp, depth) and _write(out, value, resp, depth)):
            return False
    return True


cdef bint _write_pairs(Buffer* out, pairs, Py_ssize_t count, bint is_nested, int resp, int depth) except -1:
    if depth > MAX_DEPTH or count > MAX_ITEMS:
        return False
    for pair in pairs:
        if type(pair) is not tuple or len(<tuple>pair) != 2 or out.size > MAX_BYTES:
            return False
        if is_nested:
            write_array(out, 2)
        if not (_write(out, (<tuple>pair)[0], resp, depth) and _write(out, (<tuple>pair)[1], resp, depth)):
            return False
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

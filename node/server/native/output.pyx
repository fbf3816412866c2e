"""Queues output for a client other than the one whose command runs."""

from shoal.node.server.native.attributes cimport Attribute, attribute, load, store

from shoal.node.resp.native.replies import encode_words
from shoal.node.resp.writer import encode_command
from shoal.node.server.state.session import Session

cdef Attribute RESP = attribute(Session, "resp")
cdef Attribute CLOSING = attribute(Session, "closing")
cdef Attribute IS_LINK = attribute(Session, "_is_link")
cdef Attribute OUT = attribute(Session, "out")
cdef Attribute OUT_BYTES = attribute(Session, "out_bytes")
cdef Attribute IS_REPLICA_LINK = attribute(Session, "_is_replica_link")
cdef Attribute UNRECEIVED_POPS = attribute(Session, "_unreceived_pops")


def encode_message(tuple parts not None):
    """`encode_command`, without running Python code unless a part is long."""
    return encode_words(parts) or encode_command(parts)


cpdef bint send_bytes(session, bytes data) except -1:
    """`ServerSession.send_bytes`. Returns whether it needed Python, which may have closed the client."""
    server = session.server
    return _send(session, data, server.outgoing, server.client_limits.credit_bytes)


def send_to_all(dict listeners not None, bytes array not None, skipped):
    """See `clients/pubsub.py`."""
    server = next(iter(listeners)).server
    cdef list outgoing = server.outgoing
    cdef Py_ssize_t credit_bytes = server.client_limits.credit_bytes
    cdef bytes push = b""
    cdef bint needed_python = False
    for session in listeners:
        if session is not skipped and not load(session, CLOSING):
            data = array
            if load(session, RESP) == 3:
                data = push = push or b">" + array[1:]
            needed_python |= _send(session, data, outgoing, credit_bytes)
    return needed_python


def push_at_once(session, bytes push not None):
    """Send a push to an ordinary client that speaks RESP3. For any other, return False."""
    if load(session, RESP) != 3 or load(session, CLOSING) or load(session, IS_LINK):
        return False
    send_bytes(session, push)
    return True


cdef bint _send(session, bytes data, list outgoing, Py_ssize_t credit_bytes) except -1:
    cdef Py_ssize_t out_bytes = <Py_ssize_t>load(session, OUT_BYTES) + len(data)
    cdef bint is_special = load(session, IS_REPLICA_LINK) or load(session, UNRECEIVED_POPS) is not None
    if is_special or out_bytes > credit_bytes:
        session.send_bytes(data)
        return True
    send_unchecked(session, outgoing, data)
    return False


cdef int send_unchecked(session, list outgoing, bytes data) except -1:
    cdef list out = load(session, OUT)
    if not out:
        outgoing.append(session)
    out.append(data)
    store(session, OUT_BYTES, <Py_ssize_t>load(session, OUT_BYTES) + len(data))

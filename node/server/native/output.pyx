"""Queues output for a client other than the one whose command runs."""

from shoal.node.server.native.attributes cimport Attribute, attribute, load, store

from shoal.node.resp.native.replies import encode_words
from shoal.node.resp.writer import encode_command
from shoal.node.server.state.session import Session

cdef Attribute OUT = attribute(Session, "out")
cdef Attribute OUT_BYTES = attribute(Session, "out_bytes")
cdef Attribute IS_REPLICA_LINK = attribute(Session, "_is_replica_link")
cdef Attribute UNRECEIVED_POPS = attribute(Session, "_unreceived_pops")


def encode_message(tuple parts not None):
    """`encode_command`, without running Python code unless a part is long."""
    return encode_words(parts) or encode_command(parts)


cpdef bint send_bytes(session, bytes data) except -1:
    """`ServerSession.send_bytes`. Returns whether it needed Python, which may have closed the client."""
    cdef Py_ssize_t out_bytes = <Py_ssize_t>load(session, OUT_BYTES) + len(data)
    cdef bint is_special = load(session, IS_REPLICA_LINK) or load(session, UNRECEIVED_POPS) is not None
    server = session.server
    if is_special or out_bytes > <Py_ssize_t>server.client_limits.credit_bytes:
        session.send_bytes(data)
        return True
    send_unchecked(session, server.outgoing, data)
    return False


cdef int send_unchecked(session, list outgoing, bytes data) except -1:
    cdef list out = load(session, OUT)
    if not out:
        outgoing.append(session)
    out.append(data)
    store(session, OUT_BYTES, <Py_ssize_t>load(session, OUT_BYTES) + len(data))

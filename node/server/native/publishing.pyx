"""The Pub/Sub handlers. A message that goes into the replication stream is declined. See `call.pxd`."""

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.resp.native.buffer cimport literal, to_bytes
from shoal.node.resp.native.writer cimport write_bulk, write_header, write_integer
from shoal.node.server.native.pubsub cimport PubSub

from shoal.node.server.state.client_state import Kind

cdef object CHANNEL = Kind.CHANNEL


cdef Outcome publish(NativeCall call) except FAILED:
    return _publish(call, sharded=False)


cdef Outcome spublish(NativeCall call) except FAILED:
    return _publish(call, sharded=True)


cdef Outcome _publish(NativeCall call, bint sharded) except FAILED:
    server = call.session.server
    cluster = server.cluster
    if call.ignores_expiry:  # a replay
        return DECLINED
    if server.gates.has_backlog if cluster is None else server.gates.serves_any_slot:
        return DECLINED
    channel = to_bytes(call.argv[1])
    message = to_bytes(call.argv[2])
    pubsub = <PubSub?>server.pubsub
    receivers = pubsub.publish_sharded(channel, message) if sharded else pubsub.publish(channel, message)
    write_integer(&call.reply, receivers)
    if cluster is not None:
        cluster.publish(channel, message, sharded=sharded)
        pubsub.has_left_work = True
    return DONE


cdef Outcome subscribe(NativeCall call) except FAILED:
    return _change_subscription(call, adds=True)


cdef Outcome unsubscribe(NativeCall call) except FAILED:
    return _change_subscription(call, adds=False)


cdef Outcome _change_subscription(NativeCall call, bint adds) except FAILED:
    """One channel, such as that of a job's result."""
    session = call.session
    if call.argc != 2 or not call.can_wait or session.is_on_plain_port or session.is_on_sentinel_port:
        return DECLINED
    name = to_bytes(call.argv[1])
    pubsub = <PubSub?>session.server.pubsub
    count = pubsub.add(session, CHANNEL, name) if adds else pubsub.discard(session, CHANNEL, name)
    write_header(&call.reply, c'>' if call.resp == 3 else c'*', 3)
    write_bulk(&call.reply, literal(b"subscribe" if adds else b"unsubscribe"))
    write_bulk(&call.reply, call.argv[1])
    write_integer(&call.reply, count)
    return DONE


HANDLERS = {
    "PUBLISH": handler(publish),
    "SPUBLISH": handler(spublish),
    "SUBSCRIBE": handler(subscribe),
    "UNSUBSCRIBE": handler(unsubscribe),
}

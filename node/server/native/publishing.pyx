"""PUBLISH and SPUBLISH unless the message goes into the replication stream. See `call.pxd`."""

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.resp.native.buffer cimport to_bytes
from shoal.node.resp.native.writer cimport write_integer
from shoal.node.server.native.pubsub cimport PubSub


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
    channel, message, pubsub = to_bytes(call.argv[1]), to_bytes(call.argv[2]), <PubSub?>server.pubsub
    receivers = pubsub.publish_sharded(channel, message) if sharded else pubsub.publish(channel, message)
    write_integer(&call.reply, receivers)
    if cluster is not None:
        cluster.publish(channel, message, sharded=sharded)
        pubsub.has_left_work = True
    return DONE


HANDLERS = {"PUBLISH": handler(publish), "SPUBLISH": handler(spublish)}

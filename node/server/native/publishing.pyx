"""PUBLISH and SPUBLISH where no other node gets the message. They follow the rule of `call.pxd`."""

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.resp.native.buffer cimport to_bytes
from shoal.node.resp.native.writer cimport write_integer


cdef Outcome publish(NativeCall call) except FAILED:
    return _publish(call, sharded=False)


cdef Outcome spublish(NativeCall call) except FAILED:
    return _publish(call, sharded=True)


cdef Outcome _publish(NativeCall call, bint sharded) except FAILED:
    server = call.session.server
    if call.ignores_expiry or server.cluster is not None or server.gates.has_backlog:  # the first is a replay
        return DECLINED
    deliver = server.pubsub.publish_sharded if sharded else server.pubsub.publish
    write_integer(&call.reply, deliver(to_bytes(call.argv[1]), to_bytes(call.argv[2])))
    return DONE


HANDLERS = {"PUBLISH": handler(publish), "SPUBLISH": handler(spublish)}

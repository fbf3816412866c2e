"""REPLICAOF on the primary of a new single shard, so that it can take over from a server outside the cluster.

To the cluster, the node stays the primary. It passes the stream on to its replicas, and refuses writes.
Nothing about this is saved: a restart or a failover ends it.
"""

from __future__ import annotations

from shoal.node.resp.replies import CommandError
from shoal.node.server.config.directive_types import DirectiveError
from shoal.node.server.state.context import ServerContext


def check_may_follow(context: ServerContext, *, is_no_one: bool) -> None:
    """Raise CommandError unless REPLICAOF is safe on this cluster node.

    How it arises: the old Sentinels still run after the move, and send REPLICAOF to every server they know.
    Why it matters: a full sync would replace the shard's data.
    The rule: only an empty shard starts to follow.
    """
    assert context.cluster is not None
    if not (context.gates.serves_any_slot and context.cluster.view.myself.is_primary):
        raise CommandError("ERR REPLICAOF not allowed in cluster mode.")
    if is_no_one or not context.gates.is_primary:
        return
    if len(context.keyspace):
        raise CommandError("ERR REPLICAOF not allowed: this shard has keys, which a full sync would delete.")
    if context.cluster.is_durable:
        raise CommandError("ERR REPLICAOF not allowed in durable mode. Turn that on after the move.")


def refuse_durable_mode(context: ServerContext) -> None:
    """Raise DirectiveError if durable mode is enabled while we replicate a server outside the cluster.

    Another server's stream lacks the sequence numbers by which durable replicas confirm writes.
    """
    assert context.cluster is not None
    is_following = context.cluster.view.myself.is_primary and not context.gates.is_primary
    if is_following and context.config.cluster_durable_replicas:
        raise DirectiveError("this node still follows a server outside the cluster")

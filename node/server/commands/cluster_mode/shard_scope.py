"""SHARD-SCOPE: the internal command with which a node asks a shard for its part of a query."""

from __future__ import annotations

from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, one_of, token
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.cluster.shard_queries.scope import Scope
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.link_proof import require_member


@command(
    "SHARD-SCOPE",
    arity=-6,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_MULTI | Flag.STALE | Flag.SKIP_SLOWLOG | Flag.ALLOW_BUSY,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N arguments.",
    summary="Limits the next query for all shards to some slots and keys of this node.",
    arguments=(
        Arg("node-id"),
        one_of("mode", token("OWNED"), token("ASKING")),
        Arg("slot-bitmap"),
        Arg("read-patterns", "integer"),
        Arg("write-patterns", "integer"),
        Arg("pattern-or-key", optional=True, multiple=True),
    ),
    internal=True,
    permission_of="psync",
)
def shard_scope(session: ServerSession, node_id: bytes, *args: bytes) -> Reply:
    require_member(session.server.context, session)
    if node_id != cluster_of(session).view.myself.id.encode():
        raise CommandError("ERR Another node has taken over this address")
    session.scope = Scope.parse(*args)
    return OK

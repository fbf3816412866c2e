"""SHARD-SCOPE: the internal command with which a node asks a shard for its part of a query."""

from __future__ import annotations

from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.cluster.shard_queries.scope import Scope
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.link_proof import require_member


def shard_scope(session: ServerSession, node_id: bytes, *args: bytes) -> Reply:
    """Limit this connection's next query to some slots and keys.

    The query is one for all shards, such as FT.SEARCH. The sender must be a member of the cluster, and
    `node_id` must be ours, because another node may have had this address.
    """
    require_member(session.server.context, session)
    if node_id != cluster_of(session).view.myself.id.encode():
        raise CommandError("ERR Another node has taken over this address")
    session.scope = Scope.parse(*args)
    return OK

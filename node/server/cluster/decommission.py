"""The last step of a node's removal, for both CLUSTER RESET HARD REDIRECT and CLUSTER LEAVE."""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.events import Reset
from shoal.node.server.cluster.cluster_mode import ClusterMode
from shoal.node.server.cluster.shared_state.shared_state import SharedState
from shoal.node.server.state.client_state import Kind
from shoal.node.server.state.context import ServerContext


def decommission(context: ServerContext, cluster: ClusterMode, shared: SharedState) -> None:
    """Make this node an empty one that redirects to its former cluster. Raises CommandError if it cannot."""
    cluster.request(Reset(hard=True, redirects=True))
    shared.leave_cluster(drops_libraries=True)
    # Only a node without functions and indexes can join a cluster again.
    context.keyspace.functions = ()
    context.keyspace.set_module_data({})
    # The runtime then replaces the data files, before it saves nodes.conf.
    cluster.has_obsolete_files = True
    _disconnect_subscribers(context)
    context.log(Level.NOTICE, "This node has left the cluster, and can be stopped.")


def _disconnect_subscribers(context: ServerContext) -> None:
    """Close the subscribers of unsharded channels, which would silently miss the cluster's messages.

    The proxy closes its own clients, once they have the replies to their writes.
    """
    for session in context.sessions.values():
        if session.subscriptions is None or session.closing or session.is_on_plain_port:
            continue
        names = session.subscriptions.names
        if names[Kind.CHANNEL] or names[Kind.PATTERN]:
            session.close_after_reply()

"""The texts and cures of `table.py` that depend on the node's state. An empty text means that all is well."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from shoal.cluster.settings import IF_GONE
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.reasons.reason import Parts
from shoal.node.server.state.link_login import DENIED
from shoal.node.server.state.link_proof import DIFFERENT

if TYPE_CHECKING:
    from shoal.node.server.cluster.cluster_mode import ClusterMode

_START_EMPTY = "move its folder aside and restart it"
PEER_LOGIN = (
    "Set masteruser and masterauth to a login of the other nodes that may run ACL SETUSER, and open their"
    " client ports."
)


def in_cluster(text: Callable[[Parts, ClusterMode], str]) -> Callable[[Parts], str]:
    return lambda parts: "" if parts.cluster is None else text(parts, parts.cluster)


# Membership


@in_cluster
def outside(parts: Parts, cluster: ClusterMode) -> str:
    if not cluster.machine.is_outside:
        return ""
    obstacle = "it has slots" if cluster.view.myself.slot_count else cluster.machine.founding_obstacle
    return f"outside any cluster: {obstacle or 'it asks its seeds'}"


@in_cluster
def cure_outside(parts: Parts, cluster: ClusterMode) -> str:
    if cluster.view.myself.slot_count:
        return f"To let it join without its keys, {_START_EMPTY}."
    if len(parts.context.keyspace):
        return (
            f"To let it join without its keys, {_START_EMPTY}. Only if its seeds lead to no cluster, make it"
            " one with CLUSTER ADDSLOTSRANGE 0 16383."
        )
    if cluster.view.was_reset:
        return "Stop it. To use it again, send it CLUSTER RESET HARD."
    if cluster.machine.stays_aside:
        return f"To let it join, {_START_EMPTY}."
    cure = "Remove that obstacle. The node then founds a cluster, or joins one, by itself."
    if cluster.view.spec is not None or cluster.view.promises.plans:
        cure += " If the nodes that it waits for are gone for good, send it CLUSTER RESET HARD."
    return cure


@in_cluster
def forgotten(parts: Parts, cluster: ClusterMode) -> str:
    return "the cluster has forgotten this node" if cluster.machine.is_forgotten else ""


@in_cluster
def cure_forgotten(parts: Parts, cluster: ClusterMode) -> str:
    me = cluster.view.myself
    if not (me.slot_count or (me.is_primary and cluster.view.importing)):
        return "Wait. It returns by itself after cluster-blacklist-ttl."
    drop = _START_EMPTY if me.slot_count or parts.gates.is_durable else "send it FLUSHALL"
    return (
        f"It stays out while it has keys or slots. If they are outdated, {drop}. If they are the only copies,"
        " add it with CLUSTER MEET."
    )


@in_cluster
def empty_primary(parts: Parts, cluster: ClusterMode) -> str:
    if not cluster.view.spares_replicas:
        return ""
    how = "with old data" if len(parts.context.keyspace) else "empty"
    return f"restarted {how}, and waits for a replica to take over"


def cure_empty_primary(parts: Parts) -> str:
    cure = "Start its replicas. If none takes over, send CLUSTER FAILOVER FORCE to the most recent one."
    return f"{cure} {IF_GONE}" if parts.context.config.cluster_layout else cure


@in_cluster
def cluster_down(parts: Parts, cluster: ClusterMode) -> str:
    return "" if cluster.view.state_ok else "the cluster is down"


@in_cluster
def no_contact(parts: Parts, cluster: ClusterMode) -> str:
    """For one node timeout after a restart, the cluster state may be ok although no other node answers."""
    view = cluster.view
    is_unheard = view.state_ok and not view.has_heard_from_majority()
    return f"no contact with the majority of the {view.voters.name} yet" if is_unheard else ""


@in_cluster
def rollout(parts: Parts, cluster: ClusterMode) -> str:
    return cluster.machine.rollout_obstacle


# Shared state


@in_cluster
def cure_catching_up(parts: Parts, cluster: ClusterMode) -> str:
    missing = parts.shared_state.peers.describe_missing()
    cure = "Give it their cluster-secret." if DIFFERENT in missing else PEER_LOGIN
    if DENIED in missing:
        cure += " If its password is the new one, add that on another node with ACL SETUSER."
    return f"It needs a majority of the voters ({missing}). Start those that are down. {cure}"


@in_cluster
def not_sharing(parts: Parts, cluster: ClusterMode) -> str:
    """A node that is only down or slow catches up by itself."""
    missing = parts.shared_state.peers.describe_missing()
    is_refused = DENIED in missing or "max number of clients" in missing
    return f"the last exchange of shared state has failed: {missing}" if is_refused else ""


# Replication


@in_cluster
def no_primary(parts: Parts, cluster: ClusterMode) -> str:
    return "the address of the primary is unknown" if cluster.view.myself.is_replica else ""


@in_cluster
def recovering(parts: Parts, cluster: ClusterMode) -> str:
    terms = cluster.machine.terms
    return "may lack confirmed writes" if terms is not None and terms.is_recovering else ""


@in_cluster
def outside_primary(parts: Parts, cluster: ClusterMode) -> str:
    is_following = cluster.view.myself.owns_slots and not cluster.save_error
    return "follows a server outside the cluster" if is_following else ""


@in_cluster
def loading_replica(parts: Parts, cluster: ClusterMode) -> str:
    replicas = cluster.loading_replicas
    awaited = replicas.awaited if replicas is not None else []
    return f"waits for its replica {awaited[0].id}, which may be loading newer data" if awaited else ""


def cannot_keep_copy(parts: Parts) -> str:
    has_failed = parts.replication.last_copy.failures
    return "does not sync, because it cannot save keys aside that its primary lacks" if has_failed else ""


def in_doubt(parts: Parts) -> str:
    problem = parts.gates.durability_problem
    return problem[0].lower() + problem[1:]


def too_few_replicas(parts: Parts) -> str:
    """A spare or a witness gets no writes."""
    view = parts.cluster.view if parts.cluster is not None else None
    gets_writes = view is None or view.myself.slot_count or view.importing or view.handoffs
    return "too few replicas are in sync to accept writes" if gets_writes else ""


def cure_replicas(parts: Parts) -> str:
    config = parts.context.config
    if parts.gates.is_durable and not config.cluster_durable_replicas:
        return "Set cluster-durable-replicas on it, as on the other nodes of its shard."
    cure = "Start or reconnect the other nodes of its shard."
    if parts.gates.lacks_good_replicas:
        return f"{cure} To write without them, send it CONFIG SET min-replicas-to-write 0."
    return f"{cure} If one is lost, start a spare." if config.cluster_layout else cure


def overdue_handoff(parts: Parts) -> str:
    is_overdue = parts.context.keyspace.steady_ms >= parts.gates.handoff_deadline_ms
    return "the handoff of migrating slots does not end" if is_overdue else ""


# The machine


def writing_aof(parts: Parts) -> str:
    """If this replica took over now and then crashed, it would restart from outdated files."""
    return "writing the AOF after a full sync" if parts.aof.state is AofMode.WAITING else ""


def failed_rewrite(parts: Parts) -> str:
    has_failed = parts.aof.state is AofMode.WAITING and not parts.aof.last_rewrite_ok
    return "cannot create the AOF" if has_failed else ""


@in_cluster
def unsaved(parts: Parts, cluster: ClusterMode) -> str:
    return cluster.save_error and f"cannot save nodes.conf: {cluster.save_error}"


def max_clients(parts: Parts) -> str:
    is_full = len(parts.context.sessions) >= parts.context.config.maxclients
    return "maxclients is reached, so clients and other nodes cannot connect" if is_full else ""


def cure_script(parts: Parts) -> str:
    if parts.scripts.has_unfinished_writes:
        return "Wait for it. It has written, so only SHUTDOWN NOSAVE stops it."
    return "Wait for it, or send SCRIPT KILL. For a function, that is FUNCTION KILL."

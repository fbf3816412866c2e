"""The messages and remedies of `table.py` that depend on the node's state.

Each is about a condition that keeps the node from full service. INFO, the log and the readiness probe report
the active ones. A message is computed only while its row's `when` holds, and an empty one means that the
condition is not active.

With `cluster-layout`, a cluster places its nodes by itself: a *spare* is an empty node that waits for a
place, and a *witness* only votes.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from shoal.cluster.settings import IF_GONE
from shoal.cluster.state.empty_waits import WaitsFor
from shoal.node.server.conditions import subjects
from shoal.node.server.conditions.condition import ServerParts
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.state.link_login import DENIED
from shoal.node.server.state.link_proof import DIFFERENT
from shoal.support.error_texts import KnownError

if TYPE_CHECKING:
    from shoal.node.server.cluster.cluster_mode import ClusterMode

_START_EMPTY = "move its folder aside and restart it"
PEER_LOGIN = (
    "Set masteruser and masterauth to a login of the other nodes that may run ACL SETUSER, and open their"
    " client ports."
)


def in_cluster(text: Callable[[ServerParts, ClusterMode], str]) -> Callable[[ServerParts], str]:
    """Decorate a message that applies only in cluster mode, and pass it the cluster."""
    return lambda server: "" if server.cluster is None else text(server, server.cluster)


# Membership


@in_cluster
def outside(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a node with `cluster-seeds` that has neither bootstrapped nor joined a cluster."""
    if not cluster.machine.is_outside:
        return ""
    obstacle = "it has slots" if cluster.view.myself.slot_count else cluster.machine.bootstrap_obstacle
    return f"outside any cluster: {obstacle or 'it asks its seeds'}"


@in_cluster
def outside_remedy(server: ServerParts, cluster: ClusterMode) -> str:
    """Advise on a node that is in no cluster, by what keeps it out: slots, keys, a reset or its peers."""
    if cluster.view.myself.slot_count:
        return f"To let it join without its keys, {_START_EMPTY}."
    if len(server.context.keyspace):
        return (
            f"To let it join without its keys, {_START_EMPTY}. Only if its seeds lead to no cluster, make it"
            " one with CLUSTER ADDSLOTSRANGE 0 16383."
        )
    if cluster.view.stays_out:
        return "Stop it. To use it again, send it CLUSTER RESET HARD."
    if cluster.machine.is_excluded_from_discovery:
        return f"To let it join, {_START_EMPTY}."
    remedy = "Remove that obstacle. The node then bootstraps a cluster, or joins one, by itself."
    if cluster.view.is_self_managing or cluster.view.promises.plans:
        remedy += " If the nodes that it waits for are gone for good, send it CLUSTER RESET HARD."
    return remedy


@in_cluster
def forgotten(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a node that the others have removed with CLUSTER FORGET."""
    return "the cluster has forgotten this node" if cluster.machine.is_forgotten else ""


@in_cluster
def forgotten_remedy(server: ServerParts, cluster: ClusterMode) -> str:
    """Advise on a forgotten node. It returns by itself only if it has no data of its own."""
    me = cluster.view.myself
    if not (me.slot_count or (me.is_primary and cluster.view.importing)):
        return "Wait. It returns by itself after cluster-blacklist-ttl."
    drop = _START_EMPTY if me.slot_count or server.gates.is_durable else "send it FLUSHALL"
    return (
        "It stays out while it has keys or slots. If they are the only copies, add it with CLUSTER MEET."
        f" If they are outdated, {drop}, which discards them."
    )


@in_cluster
def empty_primary(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a primary that lost data in a restart, and must not overwrite its replicas' copies."""
    # A primary that `has_resumed` has restarted with the whole dataset of a clean stop.
    if not cluster.view.refuses_psync or cluster.machine.has_resumed:
        return ""
    how = "with old data" if len(server.context.keyspace) else "empty"
    wait = cluster.machine.empty_primary_wait
    if wait.reason is WaitsFor.TAKEOVER:
        return f"restarted {how}, and waits for a replica to take over"
    if wait.reason is WaitsFor.MAJORITY:
        return f"restarted {how}, and waits to hear from a majority whether it was replaced"
    limit = ""
    if wait.until_ms is not None:
        left_ms = max(wait.until_ms - server.context.keyspace.steady_ms, 0)
        limit = f" up to {math.ceil(left_ms / 1000)} s more"
    names = ", ".join(wait.replicas)
    return f"restarted {how}, and waits{limit} for {names}, which may have its data"


@in_cluster
def empty_primary_remedy(server: ServerParts, cluster: ClusterMode) -> str:
    """Name the command that ends the current wait."""
    wait = cluster.machine.empty_primary_wait
    if wait.reason is WaitsFor.TAKEOVER:
        return "If none takes over, send CLUSTER FAILOVER FORCE to the most recent one."
    if wait.reason is WaitsFor.MAJORITY:
        return "Wait a moment. If this lasts, start the missing nodes, or restore the cluster bus."
    if wait.until_ms is None:
        return f"Start its replicas. {IF_GONE}"
    return "Start its replicas. To serve now without their data, send it CLUSTER FORGET for each of them."


@in_cluster
def cluster_down(server: ServerParts, cluster: ClusterMode) -> str:
    return "" if cluster.view.state_ok else "the cluster is down"


@in_cluster
def unsupported_release(server: ServerParts, cluster: ClusterMode) -> str:
    """Report the nodes that this one refuses to talk to, because of their release."""
    addresses = ", ".join(sorted({node.address for node in cluster.view.unsupported.values()}))
    return f"cannot share a cluster with {addresses}, whose release is older than 0.7" if addresses else ""


@in_cluster
def no_contact(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a restarted node that has not heard from a quorum yet.

    For one node timeout after a restart, a node without slots may see the cluster up although none answers.
    """
    view = cluster.view
    is_unheard = view.state_ok and not view.has_heard_from_majority()
    return f"no contact with the majority of the {view.voters.name} yet" if is_unheard else ""


@in_cluster
def rollout(server: ServerParts, cluster: ClusterMode) -> str:
    """Report why a rolling restart must not move on to the next node yet."""
    return cluster.machine.rollout_obstacle


# Shared state


@in_cluster
def catching_up_remedy(server: ServerParts, cluster: ClusterMode) -> str:
    """Advise on a node that cannot fetch the cluster's users, functions and directives from a majority."""
    missing = server.shared_state.peers.describe_missing()
    remedy = "Give it their cluster-secret." if DIFFERENT in missing else PEER_LOGIN
    if DENIED in missing:
        remedy += " If its password is the new one, add that on another node with ACL SETUSER."
    return f"It needs a majority of the voters ({missing}). Start those that are down. {remedy}"


@in_cluster
def not_sharing(server: ServerParts, cluster: ClusterMode) -> str:
    """Report peers that refuse to exchange the shared state, such as ACL users.

    A peer that is only down or slow is not reported, because it catches up by itself.
    """
    missing = server.shared_state.peers.describe_missing()
    is_refused = DENIED in missing or KnownError.TOO_MANY_CLIENTS.matches(missing)
    return f"the last exchange of shared state has failed: {missing}" if is_refused else ""


# Replication


@in_cluster
def no_primary(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a node that is a replica in the cluster's view, but does not replicate from anyone yet."""
    return "the address of the primary is unknown" if cluster.view.myself.is_replica else ""


@in_cluster
def recovering(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a durable node whose restart may have lost writes that it had confirmed."""
    durable = cluster.machine.durable_state
    return "may lack confirmed writes" if durable is not None and durable.is_recovering else ""


@in_cluster
def outside_primary(server: ServerParts, cluster: ClusterMode) -> str:
    """Report an owner of slots that replicates from an external server."""
    # While nodes.conf cannot be saved, role changes are postponed, which can look the same.
    is_following = cluster.view.myself.owns_slots and not cluster.save_error
    return "follows a server outside the cluster" if is_following else ""


@in_cluster
def loading_replica(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a restarted primary that does not serve until a replica has loaded its files."""
    replicas = cluster.loading_replicas
    awaited = replicas.awaited if replicas is not None else []
    return f"waits for its replica {awaited[0].id}, which may be loading newer data" if awaited else ""


def cannot_keep_copy(server: ServerParts) -> str:
    """Report a node that puts off a deletion or a full sync, because it cannot back up the keys."""
    last_copy = server.replication.last_copy
    if last_copy.blocks_discard:
        return "cannot save keys aside whose slots have moved, so it keeps them"
    has_failed = last_copy.failures and not server.gates.is_primary
    return "does not sync, because it cannot save keys aside that its primary lacks" if has_failed else ""


@in_cluster
def no_term(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a primary or a candidate that has been trying for some time to win a term in durable mode.

    A node wins a term with promises from a quorum of the shard, and confirms no write without one.
    """
    durable = cluster.machine.durable_state
    if durable is None or not durable.obstacle:
        return ""
    return f"cannot lead its shard in durable mode: {durable.obstacle}"


def in_doubt(server: ServerParts) -> str:
    """Report why a durable primary cannot prove that its data is current."""
    problem = server.gates.durability_problem
    return problem[0].lower() + problem[1:]


@in_cluster
def stalled_replicas(server: ServerParts, cluster: ClusterMode) -> str:
    if not cluster.machine.stalled_replicas:
        return ""
    names = ", ".join(subjects.stalled_replicas(server))
    return names and f"replication makes no progress to {names}"


def too_few_replicas(server: ServerParts) -> str:
    """Report missing replicas, except on a node that gets no writes, such as a spare or a witness."""
    view = server.cluster.view if server.cluster is not None else None
    gets_writes = view is None or view.myself.slot_count or view.importing or view.handoffs
    return "too few replicas are in sync to accept writes" if gets_writes else ""


def replicas_remedy(server: ServerParts) -> str:
    """Advise on a node that needs more of its shard, for durable mode or `min-replicas-to-write`."""
    config = server.context.config
    if server.gates.is_durable and not config.cluster_durable_replicas:
        return "Set cluster-durable-replicas on it, as on the other nodes of its shard."
    remedy = "Start or reconnect the other nodes of its shard."
    if server.gates.lacks_good_replicas:
        return f"{remedy} To write without them, send it CONFIG SET min-replicas-to-write 0."
    return f"{remedy} If one is lost, start a spare." if _needs_spare(server) else remedy


def _needs_spare(server: ServerParts) -> bool:
    """Whether `cluster-layout` could use an empty node: none is running yet, and the shard has a leader."""
    cluster = server.cluster
    if cluster is None or not server.context.config.cluster_layout or no_term(server):
        return False
    primaries = (node for node in cluster.view.others() if node.is_primary and node.is_working)
    return all(node.owns_slots or node.is_witness for node in primaries)


def overdue_handoff(server: ServerParts) -> str:
    """Report slots that an atomic migration has paused for a node timeout, to change their owner."""
    is_overdue = server.context.keyspace.steady_ms >= server.gates.handoff_deadline_ms
    return "the handoff of migrating slots does not end" if is_overdue else ""


def stray_keys(server: ServerParts) -> str:
    """Report a primary that has keys in slots of other shards, although no migration involves them."""
    has_strays = next(subjects.find_stray_slots(server), None) is not None
    return "has keys of slots that other shards serve" if has_strays else ""


# Failover


def crash_loop(server: ServerParts) -> str:
    """Report the peers that keep restarting. They cannot tell themselves, and look healthy while they run."""
    names = ", ".join(subjects.crash_looping_peers(server))
    return names and f"sees a crash loop of {names}"


def first_write(server: ServerParts) -> str:
    """Report a primary that cannot tell a majority of the voters that it takes writes."""
    names = ", ".join(subjects.awaited_voters(server))
    return (
        names
        and f"holds its first write until a majority of the voters has its record, and waits for {names}"
    )


def open_election(server: ServerParts) -> str:
    """Report the silent replicas for which this shard waits, because one of them has had votes."""
    names = ", ".join(subjects.possible_winners(server))
    return names and f"waits for {names}, which may have won an election"


@in_cluster
def no_fencing_quorum(server: ServerParts, cluster: ClusterMode) -> str:
    """Report that most acceptors of the fencing table are unreachable.

    That table records which nodes are too stale to take over or to claim slots. A quorum of its acceptors
    must save each update.
    """
    if cluster.machine.reaches_fencing_quorum:
        return ""
    return "reaches no quorum of the fencing table's keepers"


@in_cluster
def replica_empty(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a replica whose primary has failed before their first sync. It refuses FAILOVER FORCE."""
    is_active = _has_failed_primary(cluster) and not cluster.machine.has_shard_data
    return "cannot take over, because it has no copy of its primary's data" if is_active else ""


@in_cluster
def replica_too_old(server: ServerParts, cluster: ClusterMode) -> str:
    """Report a replica of a failed primary that has missed too much to start an election."""
    is_active = _has_failed_primary(cluster) and cluster.machine.has_outdated_copy
    return "cannot take over, because it cannot prove that it has all writes" if is_active else ""


def _has_failed_primary(cluster: ClusterMode) -> bool:
    primary = cluster.view.myself.primary
    return primary is not None and primary.fail and primary.owns_slots


# Disk, connections and scripts


def writing_aof(server: ServerParts) -> str:
    """Report a replica whose AOF does not hold the data of its full sync yet.

    If it took over now and then crashed, it would restart from outdated files.
    """
    return "writing the AOF after a full sync" if server.aof.state is AofMode.WAITING else ""


def hung_disk(server: ServerParts) -> str:
    return "the disk does not respond, so nothing is saved" if server.context.disk_watch.is_hung else ""


def failed_aof(server: ServerParts) -> str:
    return f"cannot write the AOF: {server.gates.aof_error}"


def failed_rewrite(server: ServerParts) -> str:
    """Report a node that has no usable AOF, because the rewrite that should create it has failed."""
    has_failed = server.aof.state is AofMode.WAITING and not server.aof.last_rewrite_ok
    return "cannot create the AOF" if has_failed else ""


@in_cluster
def unsaved(server: ServerParts, cluster: ClusterMode) -> str:
    return cluster.save_error and f"cannot save nodes.conf: {cluster.save_error}"


def max_clients(server: ServerParts) -> str:
    is_full = len(server.context.sessions) >= server.context.config.maxclients
    return "maxclients is reached, so clients and other nodes cannot connect" if is_full else ""


def script_remedy(server: ServerParts) -> str:
    if server.scripts.has_unfinished_writes:
        return "Wait for it. It has written, so only SHUTDOWN NOSAVE stops it, which loses unsaved writes."
    return "Wait for it, or send SCRIPT KILL. For a function, that is FUNCTION KILL."

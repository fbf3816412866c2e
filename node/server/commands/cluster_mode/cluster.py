"""The cluster commands that clients use: topology, key slots, READONLY and ASKING.

They are declared in `declarations/cluster.py`. An `Addressing` picks the hosts and ports that suit a client,
for example with or without TLS.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from shoal.cluster import reports
from shoal.cluster.addressing import Addressing
from shoal.cluster.bus.messages import Module, Publish
from shoal.cluster.effects import RESTARTED_EMPTY
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.cluster.state.node import Node
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import OK, CommandError, Reply, Verbatim
from shoal.node.server.cluster.doubt_log import tombstones
from shoal.node.server.server import Server
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.gates import LOADING

if TYPE_CHECKING:
    from shoal.cluster.state.view import ClusterView
    from shoal.node.server.cluster.cluster_mode import ClusterMode

DISABLED = "ERR This instance has cluster support disabled"
PARTIAL_SLOT_MAP = "CLUSTERDOWN This node does not know the owners of all slots"
_ACTIVE_MIGRATIONS = b"cluster_slot_migration_active_tasks:%d\r\n"


def cluster_of(session: ServerSession) -> ClusterMode:
    """Return the server's cluster mode, or raise CommandError if it is disabled or has yet to start."""
    server = session.server
    if server.cluster is None:
        raise CommandError(DISABLED if server.context.saved_view is None else LOADING)
    return server.cluster


def view_of(session: ServerSession) -> ClusterView:
    """Return the view, which is that of nodes.conf while the files load. Raises as `cluster_of` does."""
    return session.server.context.saved_view or cluster_of(session).view


# --- topology ------------------------------------------------------------------------------------------


def cluster_info(session: ServerSession) -> Reply:
    server = session.server
    view = view_of(session)
    if server.cluster is None:
        text = reports.cluster_info(view) + _ACTIVE_MIGRATIONS % 0
    else:
        text = cluster_info_text(server, server.cluster)
    return Verbatim(text + reports.internal_names(view, _addressing(session)))


def cluster_info_text(server: Server, cluster: ClusterMode) -> bytes:
    """Build CLUSTER INFO: Redis's fields, then those of each Shoal feature that is in use."""
    text = reports.cluster_info(
        cluster.view,
        link_buffer_limit_exceeded=cluster.link_buffer_limit_exceeded,
        voters=cluster.machine.reports_voters,
        holds_writes=bool(cluster.machine.awaited_voters) or server.gates.confirmations_stalled,
    )
    text += _valkey_info(cluster)
    assert server.slot_migrations is not None
    text += _ACTIVE_MIGRATIONS % len(server.slot_migrations.running)
    if server.config.cluster_seeds or cluster.view.is_self_managing:
        text += _spec_info(cluster)
    if (shared := server.shared_state).is_on:
        text += b"cluster_shared_state:%b\r\n" % (b"ok" if shared.has_caught_up else b"catching-up")
        text += b"cluster_shared_changes:%d\r\n" % shared.store.table.counter
        text += b"cluster_shared_overrides:%b\r\n" % b",".join(shared.config_edits.overridden_directives())
    # Tools compare replicas by these two: the config epoch and time of the last writes, and after a crash the
    # offset that nodes.conf has recorded.
    if stamp := server.replication.history.timeline.stamp:
        text += b"cluster_data_stamp:%d-%d\r\n" % stamp
    if cluster.view.recent_offset and not server.replication.history.offset:
        text += b"cluster_saved_offset:%d\r\n" % cluster.view.recent_offset
    # These nodes have lost their address to a new node, whose ID is `taken_by`.
    if replaced := [node for node in cluster.view.others() if node.noaddr and node.connection.taken_by]:
        pairs = ",".join(f"{node.id}={node.connection.taken_by}" for node in replaced)
        text += _info_lines({"cluster_replaced_nodes": pairs})
    if server.config.cluster_whole_databases:
        text += b"cluster_whole_databases:1\r\n"
    if server.config.cluster_single_shard:
        return text + _single_shard_info(server)
    if server.config.cluster_whole_databases:
        text += b"cluster_databases:%d\r\n" % server.config.cluster_databases
    return text


def _info_lines(fields: Mapping[str, object]) -> bytes:
    return "".join(f"{name}:{value}\r\n" for name, value in fields.items()).encode()


def _valkey_info(cluster: ClusterMode) -> bytes:
    """The fields of CLUSTER INFO that only Valkey has: the failing nodes, and the bytes of the bus."""
    view = cluster.view
    failed = {node.id for node in view.nodes.values() if node.fail}
    suspected = {node.id for node in view.nodes.values() if node.pfail} - failed
    voters = view.voter_ids if failed or suspected else frozenset()
    fields = {
        "cluster_nodes_pfail": len(suspected),
        "cluster_nodes_fail": len(failed),
        "cluster_voting_nodes_pfail": len(suspected & voters),
        "cluster_voting_nodes_fail": len(failed & voters),
    }
    for direction, traffic in cluster.traffic.items():
        fields[f"cluster_stats_bytes_{direction}"] = traffic.total
        fields[f"cluster_stats_pubsub_bytes_{direction}"] = traffic.by_type[Publish]
        fields[f"cluster_stats_module_bytes_{direction}"] = traffic.by_type[Module]
    return _info_lines(fields)


def _spec_info(cluster: ClusterMode) -> bytes:
    """The fields of CLUSTER INFO about the declared `cluster-layout`, and the progress towards it."""
    desired = cluster.view.desired_state
    plan = cluster.machine.plan
    table = cluster.view.fencing_table
    # The "keepers" are the nodes that save the table which fences stale nodes.
    # redis-py fails on a second colon in a line, so the texts must have none.
    fields = {
        "cluster_id": desired.cluster_id if desired else "",
        "cluster_layout": desired.layout if desired else "",
        "cluster_layout_version": desired.version if desired else "",
        "cluster_layout_state": plan.state if desired else "",
        "cluster_layout_step": plan.step or "",
        "cluster_layout_obstacle": plan.obstacle.replace(":", ","),
        "cluster_layout_warning": cluster.machine.layout_warning,
        "cluster_keepers": ",".join(sorted(table.acceptors.ids)) if table.has_started else "",
        "cluster_leaving": int(cluster.view.is_leaving),
        "cluster_founding_obstacle": cluster.machine.bootstrap_obstacle.replace(":", "."),
    }
    return _info_lines(fields)


def _single_shard_info(server: Server) -> bytes:
    """The fields of CLUSTER INFO for `cluster-single-shard`, with the commands that have crossed slots."""
    calls = server.statistics.cross_slot_calls
    obstacle = server.cluster.machine.rejoin_obstacle if server.cluster else ""
    fields = {
        "cluster_single_shard": int(server.gates.serves_any_slot),
        "cluster_databases": server.config.cluster_databases,
        "cluster_sentinel_name": server.config.cluster_sentinel_name,
        "cluster_rejoin_obstacle": obstacle.replace(":", ","),  # redis-py fails on a second colon
        "cluster_cross_slot_commands": calls.total(),
        "cluster_cross_slot_calls": ",".join(f"{name}={count}" for name, count in calls.most_common()),
    }
    return _info_lines(fields)


def cluster_nodes(session: ServerSession) -> Reply:
    return _report(session, _nodes_text, _addressing(session))


def cluster_peers(session: ServerSession) -> Reply:
    """CLUSTER PEERS: like CLUSTER NODES, with the addresses that the nodes use among themselves.

    So it has TLS ports only with `tls-cluster yes`.
    """
    return _report(session, _nodes_text, Addressing(tls=session.server.config.tls_cluster))


def cluster_forgotten(session: ServerSession) -> Reply:
    """CLUSTER FORGOTTEN: the lines of CLUSTER NODES for the nodes that were forgotten last."""
    return reports.cluster_forgotten(cluster_of(session).view, _addressing(session))


def _nodes_text(view: ClusterView, addressing: Addressing) -> Reply:
    return Verbatim(reports.cluster_nodes(view, addressing))


def cluster_slots(session: ServerSession) -> Reply:
    view = view_of(session)
    if session.server.config.cluster_hide_partial_slot_map and _hides_slot_map(session, view):
        # Some clients would adopt the map, and never ask for another. After an error, they keep theirs.
        raise CommandError(PARTIAL_SLOT_MAP)
    return _report(session, reports.cluster_slots, _addressing(session))


def _report(
    session: ServerSession, build: Callable[[ClusterView, Addressing], Reply], addressing: Addressing
) -> Reply:
    """Build a report on the view, or take it from the cache. An emulation must get it unencoded."""
    if (cluster := session.server.cluster) is None or session.emulation is not None:
        return build(view_of(session), addressing)
    return cluster.cached_report((build, addressing), lambda view: build(view, addressing))


def _hides_slot_map(session: ServerSession, view: ClusterView) -> bool:
    """Whether the node serves nothing, and knows no owner for some slot, as before it joins a cluster.

    The `shoal` tool always gets the map. It learns from it how to reach the nodes that it has to repair.
    """
    if view.state_ok or not session.client.is_application:
        return False
    if view.assigned_bits and session.server.config.cluster_allow_reads_when_down:
        return False
    # A removed node reports the slots of its former cluster, to which it redirects clients.
    return (view.former_cluster or view).assigned_bits != ALL_SLOTS


def cluster_shards(session: ServerSession) -> Reply:
    return _report(session, reports.cluster_shards, _addressing(session))


def _addressing(session: ServerSession) -> Addressing:
    """Return the addressing of the client. In a script, that is the caller."""
    return session.server.context.addressing_for(session.client)


def cluster_links(session: ServerSession) -> Reply:
    view = view_of(session)
    return reports.cluster_links(view, session.server.link_buffer) if view.links else []


def cluster_myid(session: ServerSession) -> Reply:
    return view_of(session).myself.id.encode()


def cluster_myshardid(session: ServerSession) -> Reply:
    return view_of(session).myself.shard_primary.shard_id.encode()


def cluster_replicas(session: ServerSession, node_id: bytes) -> Reply:
    view = view_of(session)
    node = _known_node(session, node_id)
    if not node.is_primary:
        raise CommandError("ERR The specified node is not a master")
    return reports.cluster_replicas(view, node, _addressing(session))


def cluster_slaves(session: ServerSession, node_id: bytes) -> Reply:
    return cluster_replicas(session, node_id)


def cluster_count_failure_reports(session: ServerSession, node_id: bytes) -> Reply:
    node = _known_node(session, node_id)
    cluster = session.server.cluster
    return 0 if cluster is None else cluster.machine.count_failure_reports(node, session.keyspace.steady_ms)


def _known_node(session: ServerSession, node_id: bytes) -> Node:
    node = view_of(session).nodes.get(node_id.decode("latin-1"))
    if node is None:
        raise CommandError(f"ERR Unknown node {node_id.decode('utf-8', 'replace')}")
    return node


# --- keys and slots ------------------------------------------------------------------------------------


def cluster_keyslot(session: ServerSession, key: bytes) -> Reply:
    emulation = session.emulation
    if emulation is not None and not emulation.release.is_valkey_since(9, 1):
        view_of(session)  # other servers answer only in cluster mode
    return key_slot(key)


def cluster_countkeysinslot(session: ServerSession, slot: bytes) -> Reply:
    """Count a slot's keys and tombstones. The hidden copy of a migration counts as empty."""
    cluster = cluster_of(session)
    number = require_integer(slot)
    if not 0 <= number < SLOT_COUNT:
        raise CommandError("ERR Invalid slot")
    if cluster.hidden_slots >> number & 1:
        return 0
    return session.db.count_in_slot(number) + len(_tombstones(session, number))


def cluster_getkeysinslot(session: ServerSession, slot: bytes, count: bytes) -> Reply:
    """List up to `count` of a slot's keys and tombstones. The hidden copy of a migration counts as empty."""
    cluster = cluster_of(session)
    number = require_integer(slot)
    limit = require_integer(count)
    if not 0 <= number < SLOT_COUNT or limit < 0:
        raise CommandError("ERR Invalid slot or number of keys")
    # This primary has restarted with no or old data, so a replica may have keys that it lacks.
    if cluster.view.refuses_psync and cluster.view.slot_owner[number] is cluster.view.myself:
        raise CommandError(f"ERR {RESTARTED_EMPTY}")  # a tool would take the slot for moved, and give it away
    if cluster.hidden_slots >> number & 1:
        return []
    _cursor, keys = session.db.scan_slot(number, 0, limit)
    if len(keys) < limit:
        keys += _tombstones(session, number)
    del keys[limit:]
    return keys


def _tombstones(session: ServerSession, slot: int) -> list[bytes]:
    """Return the deleted keys that a tool must migrate too.

    An unanswered MIGRATE may have left a copy of them on the target, which moving them deletes.
    """
    # Only database 0 has tombstones.
    return [] if session.db.index else tombstones(session.server.context, slot)


# --- routing flags of a connection ---------------------------------------------------------------------


def readonly(session: ServerSession) -> Reply:
    return _set_readonly(session, True)


def readwrite(session: ServerSession) -> Reply:
    return _set_readonly(session, False)


def _set_readonly(session: ServerSession, is_on: bool) -> Reply:
    """Set READONLY mode. Outside a cluster, that needs CLIENT CAPA REDIRECT or an emulated Valkey 8."""
    emulation = session.emulation
    is_standalone_command = emulation is not None and emulation.release.is_valkey_since(8, 0)
    if not (session.follows_redirects or is_standalone_command):
        view_of(session)
    session.readonly = is_on
    return OK


def asking(session: ServerSession) -> Reply:
    cluster_of(session)
    session.asking = True
    return OK

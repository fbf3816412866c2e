"""Adds the parts of cluster mode to a `Server`. A standalone node imports none of them.

A `Handoff` is the record of one atomic slot migration, and sets of slots are bit masks.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random

from shoal.cluster.machine import ClusterMachine
from shoal.cluster.reports import LinkBuffer
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.slot_owners.handoffs import slots_in_stages
from shoal.cluster.state.handoff_state import FOREIGN_PEER, Handoff, Stage
from shoal.cluster.state.saved import SavedConfig, restore_view
from shoal.node.server.cluster.cluster_mode import ClusterMode
from shoal.node.server.cluster.layout_steps import LayoutSteps
from shoal.node.server.cluster.loading_replicas import LoadingReplicas
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations
from shoal.node.server.cluster.server_dataset import ServerDataset
from shoal.node.server.cluster.shard_queries.coordinator import ShardQueries
from shoal.node.server.cluster.trial_login import TrialLogin
from shoal.node.server.conditions import health_check
from shoal.node.server.conditions.table import CONDITIONS
from shoal.node.server.durable.durable_mode import DurableMode
from shoal.node.server.server import Server


def recall_cluster(server: Server, settings: ClusterSettings, saved: SavedConfig | None) -> None:
    """Build the view with which this node will start, so that clients can ask for it while the files load."""
    dataset = ServerDataset(server.context, server.replication)
    machine = ClusterMachine(settings, server.rng, dataset, saved, server.keyspace.steady_ms)
    server.context.saved_view = machine.view


def join_cluster(
    server: Server, settings: ClusterSettings, rng: Random, saved: SavedConfig | None, now_ms: int
) -> ClusterMode:
    """Start the cluster state machine, from the contents of nodes.conf if there are any."""
    shown = server.context.saved_view
    server.context.saved_view = None
    server.link_buffer = lambda link: LinkBuffer()  # until a runtime with sockets replaces it
    data_shard = server.replication.provenance.recorded_shard  # the shard ID in the data files
    dataset = ServerDataset(server.context, server.replication)
    if saved is not None and not server.replication.is_restart_clean:
        # The loaded files are not those of the recorded stop, so they may lack writes.
        saved = replace(saved, clean_stop=None)
    if saved is not None and server.replication.loaded_imports:
        saved = _with_imports(saved, server.replication.loaded_imports, now_ms)
    known_as = None if shown is None else shown.myself
    machine = ClusterMachine(settings, rng, dataset, saved, now_ms, data_shard, known_as)
    health = partial(health_check.check, [each for each in CONDITIONS if each.health], server)
    server.cluster = ClusterMode(
        server.context,
        machine,
        server.replication,
        server.propagation,
        server.blocked_on_keys,
        server.postponed,
        server.pubsub,
        health,
        server.sentinel_pubsub,
        server.aof,
        server.obligations,
    )
    # The doubt log lists the keys of which an unanswered MIGRATE may have left a copy on its target.
    server.cluster.on_promotion = server.doubt_log.take_over
    _create_slot_migrations(server, server.cluster)
    _apply_durable_mode(server)
    server.cluster.on_durable_mode_changed = partial(_apply_durable_mode, server)
    if machine.view.myself.is_primary and not server.replication.is_restart_clean:
        # After a crash, the last records about the keys that MIGRATE has sent may be lost.
        if machine.is_durable:
            server.doubt_log.doubt_sent_keys()  # keep the list, and add the sent keys that are still here
        else:
            server.doubt_log.take_over(None)  # the same, but first drop the list, which may be outdated
    return server.cluster


def _with_imports(saved: SavedConfig, imports: list[Handoff], now_ms: int) -> SavedConfig:
    """Add the unfinished imports that only the data files have, so that their keys are hidden and discarded.

    Those are another server's, or those that a replica could not save. A primary of Shoal stores no key
    before its handoff, so its nodes.conf is an older one if it lacks that, and the import may have succeeded.

    A record may be older than the rest of the files. So it counts only for slots that still belong to another
    shard, and that no later migration has opened. The keys of other slots may be the only copies.
    """
    view = restore_view(saved, now_ms)
    slots = view.assigned_bits & ~view.myself.shard_primary.slot_bits
    slots &= ~(view.importing_bits | slots_in_stages(view, *Stage))
    if view.myself.is_primary:
        imports = [each for each in imports if each.peer == FOREIGN_PEER]
    added = [replace(each, slots=each.slots & slots) for each in imports if each.slots & slots]
    return replace(saved, handoffs=(*added, *saved.handoffs))


def _apply_durable_mode(server: Server) -> None:
    """Create or remove `server.durable`, so that it exists exactly while the cluster is in durable mode.

    In that mode, a reply waits until replicas have confirmed the writes before it (`durable/`).
    """
    assert server.cluster is not None
    if server.cluster.machine.is_durable and server.durable is None:
        server.durable = DurableMode(
            server.context, server.cluster, server.replication, server.blocked, server.aof, server.table
        )
    elif not server.cluster.machine.is_durable and server.durable is not None:
        server.durable.turn_off()
        server.durable = None


def _create_slot_migrations(server: Server, cluster: ClusterMode) -> None:
    """Create slot migration, and the parts that share its links to other nodes, and connect them."""
    context = server.context
    propagation = server.propagation
    journal = Journal(context, cluster, propagation, server.aof, server.replication.loaded_handoffs)
    server.import_replies.journal = journal  # it tells which replicas have the keys that MIGRATE brought
    server.slot_migrations = SlotMigrations(
        context,
        cluster,
        journal,
        server.table,
        server.replay,
        propagation,
        server.blocked_on_keys,
        server.rdb,
        server.eviction,
        server.pop_log,
        server.doubt_log,
        server.replication.last_copy,
    )
    server.replication.on_acknowledged = server.slot_migrations.wake  # a step may await a replica's ACK
    links = server.slot_migrations.links
    cluster.loading_replicas = LoadingReplicas(links)  # after a restart, finds the replicas that still load
    cluster.trial_login = TrialLogin(context, links)  # tests whether a primary would let us replicate
    server.shard_queries = ShardQueries(context, cluster.view, links, server.table, server.blocked)
    cluster.topology_watchers.append(server.follow_cluster)
    server.shared_state.join(cluster.view, links)
    # These are the migrations and resets that bring the cluster to its `cluster-layout`.
    cluster.take_layout_step = LayoutSteps(context, cluster, server.slot_migrations, server.shared_state).take
    server.prepare_plain_port()  # its routes must not wait for the first tick

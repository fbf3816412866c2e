"""Passes each infrequent event to its rule. `ClusterMachine.step` handles the frequent ones itself."""

from __future__ import annotations

from shoal.cluster import admin
from shoal.cluster.durable import term_fencing, terms
from shoal.cluster.effects import AnswerAdmin
from shoal.cluster.events import (
    AdminRequest,
    ClaimSlots,
    DataLoaded,
    DatasetCopied,
    DropHandoff,
    Event,
    ExportEnded,
    HandoffKeysKept,
    HandoffsCopied,
    HealthChanged,
    HostnameResolved,
    LayoutRewritten,
    LayoutSet,
    LinkClosed,
    LinkConnected,
    LoginTried,
    LossReported,
    MarkerCopied,
    OpenSlotsCopied,
    PublishToCluster,
    ReplicaAhead,
    ReplicaLoading,
    SaveHandoff,
    SettingsChanged,
    SnapshotSaved,
    SnapshotTaken,
    SyncRefused,
    WinNotSaved,
    WriteRequested,
    WritesPaused,
)
from shoal.cluster.failover import (
    empty_restart,
    fast_failover,
    manual_failover,
    resignation,
    saved_writes,
    shard_data,
    unsaved_win,
    volatile_nodes,
)
from shoal.cluster.health import (
    cluster_state,
    data_age,
    leader,
    reports,
)
from shoal.cluster.layout import desired_states, discovery, executor
from shoal.cluster.machine_context import MachineContext
from shoal.cluster.membership import hostnames, links, pings, publishing
from shoal.cluster.replacement import newcomer
from shoal.cluster.slot_owners import (
    drain_gossip,
    handoffs,
    open_slots,
    ownership,
)
from shoal.cluster.state.context import Context
from shoal.cluster.state.names import safe_zone


def dispatch(context: MachineContext, event: Event) -> AnswerAdmin | None:
    """Pass an infrequent event to its rule. Return the reply if it is an operator's request."""
    match event:
        case LinkConnected(link):
            desired_states.on_connected(context, link)
            drain_gossip.on_connected(context, link)
            pings.on_connected(context, link)
        case LinkClosed():
            discovery.on_closed(context, event)
            if (peer := links.on_closed(context, event)) is not None:
                fast_failover.suspect_if_exited(context, peer)
                volatile_nodes.on_closed(context, peer, event)
        case HostnameResolved():
            hostnames.on_resolved(context, event)
            discovery.on_resolved(context, event)
        case LoginTried():
            newcomer.on_login_tried(context, event)
        case DataLoaded(slots):
            if not cluster_state.is_outside(context.view, context.settings):
                ownership.reconcile_with_dataset(context, slots)
        case DatasetCopied():
            shard_data.on_copied(context, event)
            data_age.record_full_sync(context)
        case ReplicaAhead(node, stamp):
            empty_restart.yield_to(context, node, stamp)
        case ReplicaLoading():
            cluster_state.prolong_start(context)
        case SyncRefused():
            reports.report_refusal(context)
        case LossReported(record):
            context.view.last_loss = record
            context.persist()
        case WriteRequested():
            leader.request_writes(context)
        case SnapshotTaken():
            volatile_nodes.note_own_files(context)
            saved_writes.announce_snapshot(context)
        case SnapshotSaved(save_ms):
            context.view.last_save_ms = save_ms
            context.persist()
        case HealthChanged():
            resignation.record_health(context, event)
        case WinNotSaved():
            unsaved_win.undo(context)
        case WritesPaused(offset):
            context.offset = offset
            manual_failover.on_writes_paused(context)
        case OpenSlotsCopied():
            open_slots.receive_full_sync(context, event)
        case SaveHandoff() | DropHandoff() | HandoffKeysKept() | HandoffsCopied() | ClaimSlots():
            handoffs.handle(context, event)
        case PublishToCluster():
            publishing.forward(context, event)
        case SettingsChanged():
            _on_settings_changed(context)
        case LayoutSet(layout):
            desired_states.on_set(context, layout)
        case LayoutRewritten(layout):
            desired_states.on_rewritten(context, layout)
        case ExportEnded():
            executor.on_export_ended(context, event)
        case MarkerCopied(marker):
            term_fencing.on_marker_replicated(context, marker)
        case _:
            assert isinstance(event, AdminRequest), event
            return admin.handle(context, event)
    return None


def _on_settings_changed(context: Context) -> None:
    if context.settings.announce_ip != context.own_address.announced_ip:
        links.warn_of_announced_ip(context)
    links.warn_of_client_address(context)
    apply_settings(context)
    if context.settings.has_persistence:
        volatile_nodes.note_own_files(context)
    context.changed(announce=True)
    context.persist()


def apply_settings(context: Context) -> None:
    """Copy the directives into our own entry of the view, and into durable mode."""
    me = context.myself
    settings = context.settings
    me.tcp_port = settings.tcp_port
    me.tls_port = settings.tls_port
    me.bus_port = settings.bus_port
    me.hostname = settings.announce_hostname
    me.human_name = settings.announce_human_name
    me.client_address = settings.client_address.without_invalid_ips()
    me.zone = safe_zone(settings.availability_zone)
    me.nofailover = settings.replica_no_failover
    me.has_witness_directive = settings.witness
    links.apply_announced_ip(context)
    terms.apply_setting(context)

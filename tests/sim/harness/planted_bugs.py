"""Bugs to plant in the product. Each breaks one rule, and the simulator must notice."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING

from shoal.cluster import admin
from shoal.cluster.durable import completeness, shard_nodes, takeover_quorum
from shoal.cluster.failover import election, empty_restart, manual_failover, resignation, shard_data, voting
from shoal.cluster.health import cluster_state, copy_status, data_age
from shoal.cluster.health.copy_status import CopyStatus
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.membership import failure_detection
from shoal.cluster.replacement import vacancies
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.slot_owners import claim_order, epochs, old_files, open_slots, own_role, ownership
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.markers import Persistence
from shoal.cluster.state.unsaved import Unsaved
from shoal.cluster.state.view import ClusterView
from shoal.cluster.voters import reconfiguration, selection
from shoal.node.replication.ancestry import UNMEASURED
from shoal.node.replication.history import History
from shoal.node.runtime import drain
from shoal.node.runtime.disk.aof_appender import AofAppender
from shoal.node.runtime.disk.boot_note import BootNote
from shoal.node.runtime.disk.nodes_file import NodesFile
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.server import gate_checks
from shoal.node.server.cluster.import_replies import ImportReplies
from shoal.node.server.cluster.migration.exporter import Exporter
from shoal.node.server.durable.confirmations import Confirmations
from shoal.node.server.durable.durable_mode import DurableMode
from shoal.node.server.durable.held_replies import HeldReplies
from shoal.node.server.jobs.eviction import Eviction
from shoal.node.server.jobs.pop_returns import PopReturns
from shoal.node.server.jobs.schedule import NEVER, NOW
from shoal.node.server.replication.last_copy import LastCopy
from shoal.node.server.replication.lost_writes import LostWrites
from shoal.node.server.replication.marker_log import MarkerLog
from shoal.node.server.state import leaving_keys
from shoal.node.server.state.write_guard import WriteGuard
from shoal.node.server.writes.propagation import Propagation
from shoal.node.server.writes.replication_stream import ReplicationStream
from tests.sim.actors.filler import MAXMEMORY
from tests.sim.harness.bugs import bug
from tests.sim.harness.options import Options
from tests.sim.nodes.process import running

if TYPE_CHECKING:
    from pytest import MonkeyPatch


def _do_nothing(*arguments: object) -> None:
    pass


# Elections and epochs


@bug("votes twice", operation="fail_over")
def vote_twice(patch: MonkeyPatch) -> None:
    genuine = voting._reason_to_deny

    def forget_last_vote(context, sender, header):
        last_vote, context.view.last_vote_epoch = context.view.last_vote_epoch, 0
        for node in context.view.nodes.values():
            node.last_vote = None
        try:
            return genuine(context, sender, header)
        finally:
            context.view.last_vote_epoch = last_vote

    patch.setattr(voting, "_reason_to_deny", forget_last_vote)


@bug("was won by", operation="fail_over")
def win_with_one_vote(patch: MonkeyPatch) -> None:
    patch.setattr(ClusterView, "quorum", property(lambda view: 1))


@bug("config epochs of owners collide")
def keep_epoch_collisions(patch: MonkeyPatch) -> None:
    patch.setattr(epochs, "resolve_collision", _do_nothing)


@bug("suspects|cluster down", fault="pause")
def never_clear_fail(patch: MonkeyPatch) -> None:
    patch.setattr(failure_detection, "_clear_failed", _do_nothing)


@bug("a manual failover", fault="stalled_replication", operation="fail_over")
def fail_over_before_catching_up(patch: MonkeyPatch) -> None:
    def start_at_once(context):
        context.manual.can_start = context.manual.primary_offset is not None

    patch.setattr(manual_failover, "_start_when_caught_up", start_at_once)


@bug("still serves", fault="isolation")
def serve_in_a_minority(patch: MonkeyPatch) -> None:
    patch.setattr(cluster_state, "_is_ok", lambda context: not context.view.feigns_failure)


# nodes.conf


@bug("but came back with", fault="power_failure", operation="fail_over", appendonly=False)
def skip_fsync(patch: MonkeyPatch) -> None:
    genuine = NodesFile.save
    patch.setattr(NodesFile, "save", lambda file, saved, fsync: genuine(file, saved, fsync=False))


@bug("but came back with", fault="broken_nodes_conf kill", operation="fail_over")
def ignore_failed_saves(patch: MonkeyPatch) -> None:
    patch.setattr(Unsaved, "admit", lambda unsaved, effect: effect)


# Replicas without their shard's data


@bug("competes without the data", operation="move_replica")
def trust_data_after_changing_shards(patch: MonkeyPatch) -> None:
    genuine = own_role.become_replica

    def become_replica(context, primary):
        genuine(context, primary)
        context.has_shard_data = True

    patch.setattr(own_role, "become_replica", become_replica)


@bug("competes without the data", operation="move_replica", appendonly=True, first_seed=16)
def trust_any_data_after_a_restart(patch: MonkeyPatch) -> None:
    genuine = ClusterMachine._start

    def start(machine):
        genuine(machine)
        machine._context.has_shard_data |= not machine._context.dataset.is_empty()

    patch.setattr(ClusterMachine, "_start", start)


@bug("competes without the data", operation="reset_replica")
def keep_shard_id_after_a_reset(patch: MonkeyPatch) -> None:
    genuine = admin._reset

    def reset(context, *, hard):
        shard_id = context.myself.shard_id
        genuine(context, hard=hard)
        context.myself.shard_id = shard_id

    patch.setattr(admin, "_reset", reset)


@bug("wipes its replica", fault="kill", appendonly=False, cluster_fast_failover="no", first_seed=29)
def serve_after_an_empty_restart(patch: MonkeyPatch) -> None:
    patch.setattr(empty_restart, "feign_failure_if_empty", _do_nothing)


# Fast failover


@bug("has not waited for", fault="kill", appendonly=True, cluster_fast_failover="auto", first_seed=8)
def replace_a_primary_with_an_aof_early(patch: MonkeyPatch) -> None:
    patch.setattr(ClusterSettings, "allows_early_replacement", True)


@bug("replaced behind its proxy", fault="proxy_restart", appendonly=False, cluster_fast_failover="auto")
def serve_without_links(patch: MonkeyPatch) -> None:
    patch.setattr(cluster_state, "_may_seem_exited", _do_nothing)


# Reports of lost writes


@bug("silently discards", fault="partition", first_seed=8)
def discard_writes_silently(patch: MonkeyPatch) -> None:
    patch.setattr(LostWrites, "_warn", _do_nothing)


@bug("a false alarm", fault="shutdown", appendonly=True)
def report_a_loss_in_each_full_sync(patch: MonkeyPatch) -> None:
    patch.setattr(LostWrites, "_compare", lambda *arguments: UNMEASURED)


# Open slots


@bug("forgot that it imports", operation="reshard_by_key")
def forget_importing_slots_in_a_failover(patch: MonkeyPatch) -> None:
    genuine = election.replace_primary

    def replace_primary(context, primary, **options):
        for slot in list(context.view.importing):
            context.view.mark_importing(slot, None)
        genuine(context, primary, **options)

    patch.setattr(election, "replace_primary", replace_primary)


@bug("took over and forgot", operation="reshard_by_key")
def keep_open_slots_from_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(open_slots, "receive_from_primary", _do_nothing)


@bug("accepted the migrated key", operation="reshard_by_key")
def answer_migrate_before_the_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(ImportReplies, "hold", _do_nothing)


@bug("demoted primary", operation="reshard_by_key fail_over")
def ignore_failover_of_the_target(patch: MonkeyPatch) -> None:
    patch.setattr(open_slots, "_redirect_marks", _do_nothing)


@bug("lacks its keys", operation="reshard_by_key reset_replica")
def take_a_reset_for_a_failover(patch: MonkeyPatch) -> None:
    def record_promotion(context, node, *claim):
        predecessor = node.primary
        context.view.make_primary(node)
        open_slots.follow_failover(context, node, predecessor)

    patch.setattr(ownership, "_record_promotion", record_promotion)


@bug("without a saved write", operation="reshard_by_key", appendonly=True)
def delete_foreign_keys_at_start(patch: MonkeyPatch) -> None:
    def delete_keys(context, slots):
        for slot in slots:
            if context.myself.is_primary and context.view.slot_owner[slot] is not context.myself:
                _delete_slot(slot)

    patch.setattr(ownership, "reconcile_with_dataset", delete_keys)


@bug("lost:", fault="pause", operation="reshard_by_key", first_seed=4)
def let_concurrent_reshards_race(patch: MonkeyPatch) -> None:
    """The greater epoch always wins a slot, and the loser deletes its keys."""

    def delete_keys(context, owner, lost):
        if context.myself.is_primary:
            for slot in slots_of(lost):
                _delete_slot(slot)

    patch.setattr(open_slots, "adjust_for_migration", lambda context, claimant, contested, won: won)
    patch.setattr(open_slots, "keep_lost_keys", delete_keys)


@bug("lost:", operation="reshard_by_key", needs=lambda options: options.script_share, first_seed=4)
def hold_a_script_only_for_its_declared_keys(patch: MonkeyPatch) -> None:
    def keys_to_write(commands):
        return [argv[position] for entry, argv in commands for position in entry.spec.key_positions(argv)]

    patch.setattr(leaving_keys, "keys_to_write", keys_to_write)
    patch.setattr(WriteGuard, "protect", _do_nothing)


def _delete_slot(slot: int) -> None:
    server = running.process.server
    if keys := server.keyspace.databases[0].drop_from_slot(slot, 1000):
        server.propagation.record_deletion(0, *sorted(keys))


# Atomic migrations


@bug("lost:", operation="reshard_atomically")
def drop_writes_during_a_migration(patch: MonkeyPatch) -> None:
    patch.setattr(Exporter, "collect", _do_nothing)


@bug("duplicated:", operation="reshard_atomically")
def migrate_writes_twice(patch: MonkeyPatch) -> None:
    genuine = Exporter.collect
    patch.setattr(Exporter, "collect", lambda *arguments: [genuine(*arguments), genuine(*arguments)])


# Persistence


@bug("without a saved write", fault="torn_turn", appendfsync="always", first_seed=16)
def reply_before_the_write_is_logged(patch: MonkeyPatch) -> None:
    genuine = Reactor.finish_turn

    def finish_turn(reactor):
        if reactor.server.aof.pending:
            reactor._send_replies()
        genuine(reactor)

    patch.setattr(Reactor, "finish_turn", finish_turn)


@bug("without a saved write", fault="power_failure", appendfsync="always")
def skip_the_fsync_of_the_aof(patch: MonkeyPatch) -> None:
    patch.setattr(AofAppender, "sync", _do_nothing)


@bug("without a saved write", fault="shutdown", appendonly=False, first_seed=4)
def skip_the_final_snapshot(patch: MonkeyPatch) -> None:
    patch.setattr(drain, "should_save", lambda server, request: False)


# Replication


@bug("WAIT counted", fault="stalled_replication")
def count_replicas_that_have_not_acknowledged(patch: MonkeyPatch) -> None:
    patch.setattr(ReplicationStream, "count_acknowledged", lambda stream, offset: len(stream.attached))


@bug("but other data|lost:|WAIT counted", operation="fail_over", first_seed=3)
def continue_a_history_that_has_diverged(patch: MonkeyPatch) -> None:
    genuine = History.continues
    patch.setattr(
        History, "continues", lambda history, replid, offset: genuine(history, history.replid, offset)
    )


# Durable mode


@bug("lost:|silently discards", fault="isolation", cluster_durable_replicas=1, first_seed=31)
def reply_before_a_replica_has_the_write(patch: MonkeyPatch) -> None:
    patch.setattr(HeldReplies, "hold", _do_nothing)


@bug("lost:|wipes its replica", fault="power_failure", cluster_durable_replicas=1, first_seed=13)
def lead_a_shard_without_a_quorum(patch: MonkeyPatch) -> None:
    patch.setattr(takeover_quorum, "is_reached", lambda context, state, others: True)


@bug(
    "restarted as complete",
    fault="power_failure",
    cluster_durable_replicas=1,
    appendfsync="everysec",
    first_seed=22,
)
def trust_an_aof_without_fsync(patch: MonkeyPatch) -> None:
    patch.setattr(MarkerLog, "persistence", Persistence.AOF)
    patch.setattr(completeness, "REFRESH_MS", 60_000)


# Jobs


@bug(
    "has vanished",
    fault="isolation",
    cluster_durable_replicas=1,
    at_least_once_pops=False,
    first_seed=653,
)
def drop_clients_while_a_replica_is_away(patch: MonkeyPatch) -> None:
    genuine = DurableMode._update_gates

    def update_gates(durable, confirmations, **state):
        genuine(durable, confirmations, **state)
        if durable._context.gates.durability_problem:
            durable._disconnect_waiting_clients()

    patch.setattr(DurableMode, "_update_gates", update_gates)
    patch.setattr(gate_checks, "waits_for_outage", lambda *arguments, may_write: False)


@bug("has vanished", fault="torn_turn", cluster_durable_replicas=1, at_least_once_pops=True, first_seed=19)
def forget_abandoned_pops(patch: MonkeyPatch) -> None:
    patch.setattr(PopReturns, "_push", lambda returns, pop: True)


# Shards that could serve


@bug("could serve", story="late_news")
def believe_late_packets(patch: MonkeyPatch) -> None:
    """A packet counts once the link of the claim has closed, and the error is never corrected."""
    doubt = claim_order.may_be_stale

    def unless_demoted(rule):
        return lambda context, *claim: context.myself.shard_primary.is_primary and rule(context, *claim)

    patch.setattr(
        claim_order,
        "may_be_stale",
        lambda context, owner, link: (
            owner.claims.link_id in context.view.links and doubt(context, owner, link)
        ),
    )
    patch.setattr(old_files, "contradicts_ownership", _do_nothing)
    for name in "recognize_successor", "follow_successor":
        patch.setattr(own_role, name, unless_demoted(getattr(own_role, name)))


single_shard_bug = partial(
    bug, "could serve", feature="small", cluster_single_shard=True, cluster_replica_validity_factor=10
)


@single_shard_bug(story="blackout", appendonly=True, first_seed=18)
def take_a_restarted_replica_for_too_old(patch: MonkeyPatch) -> None:
    status_of = copy_status.of

    def too_old_after_a_restart(context):
        return CopyStatus.TOO_OLD if context.primary_last_seen_ms is None else status_of(context)

    patch.setattr(copy_status, "of", too_old_after_a_restart)


@single_shard_bug(story="late_majority", first_seed=21)
def let_data_age_after_the_primary_has_died(patch: MonkeyPatch) -> None:
    status_of = copy_status.of

    def too_old_by_the_clock(context):
        has_aged = context.primary_last_seen_ms is not None and not data_age.was_in_sync_lately(context)
        return CopyStatus.TOO_OLD if has_aged else status_of(context)

    patch.setattr(copy_status, "of", too_old_by_the_clock)


durable_crash_bug = partial(
    bug, "could serve", story="crash_with_a_node_down", cluster_durable_replicas=1, appendonly=True
)


@durable_crash_bug(needs=lambda options: max(options.replicas) == 2 and _skips_fsyncs(options), first_seed=86)
def distrust_an_aof_after_a_kill(patch: MonkeyPatch) -> None:
    patch.setattr(BootNote, "load", _do_nothing)


@durable_crash_bug(
    needs=lambda options: max(options.replicas) == 3 and _skips_fsyncs(options), first_seed=107
)
def wait_for_a_node_that_is_no_member(patch: MonkeyPatch) -> None:
    patch.setattr(shard_nodes, "_is_retired", lambda view, state, node: False)


def _skips_fsyncs(options: Options) -> bool:
    return options.directives.get("appendfsync") != "always"


@bug("no node has replaced", story="broken_disk", appendfsync="everysec")
def stay_primary_with_a_broken_disk(patch: MonkeyPatch) -> None:
    patch.setattr(resignation, "advance", _do_nothing)


@bug("has not rejoined", story="lost_folder", cluster_replicas_vote=True, first_seed=20)
def invite_no_empty_node(patch: MonkeyPatch) -> None:
    patch.setattr(vacancies, "advance", _do_nothing)


# Last copies


@bug("wiped the last copy", story="absent_replicas")
def keep_no_copy_aside(patch: MonkeyPatch) -> None:
    patch.setattr(LastCopy, "holds_back", lambda *arguments: False)


@bug("wiped the last copy|silently discards", story="old_snapshots", first_seed=4)
def guess_the_shard_from_the_keys(patch: MonkeyPatch) -> None:
    patch.setattr(shard_data, "is_loaded", shard_data._has_keys_of)


# Clusters in which all nodes vote

small_cluster_bug = partial(bug, cluster_replicas_vote=True)


@small_cluster_bug("still serves", fault="isolation", first_seed=37)
def serve_in_a_minority_of_all_nodes(patch: MonkeyPatch) -> None:
    patch.setattr(cluster_state, "_reaches_majority", lambda view, lost: True)


@small_cluster_bug("need not overlap", first_seed=6)
def change_voters_in_one_step(patch: MonkeyPatch) -> None:
    patch.setattr(reconfiguration, "_next_groups", lambda voters, wanted: (wanted,))


@small_cluster_bug("need not overlap", fault="isolation", operation="change_spare")
def change_voters_without_a_majority(patch: MonkeyPatch) -> None:
    patch.setattr(reconfiguration, "_has_quorum", lambda context, supporters: True)


@small_cluster_bug("reported the voters", fault="power_failure")
def report_voters_before_they_are_saved(patch: MonkeyPatch) -> None:
    genuine = reconfiguration._adopt

    def adopt(context, voters):
        barrier = context._barrier_at
        genuine(context, voters)
        context._barrier_at, context._save_needed = barrier, True

    patch.setattr(reconfiguration, "_adopt", adopt)


@small_cluster_bug("the voters remain", operation="grow")
def let_all_nodes_vote_in_a_large_cluster(patch: MonkeyPatch) -> None:
    patch.setattr(selection, "is_small", lambda view: True)


@small_cluster_bug(
    "two primaries confirm",
    fault="isolation",
    operation="fail_over",
    cluster_durable_replicas=1,
    first_seed=83,
)
def confirm_without_a_replica(patch: MonkeyPatch) -> None:
    """The primary takes its own marker for an acknowledgment."""
    genuine = Confirmations.send_marker

    def send_marker(confirmations, state):
        genuine(confirmations, state)
        if marker := confirmations._marker:
            confirmations.acknowledge(
                SimpleNamespace(node_id=marker.term.node, term=marker.term), marker.sequence
            )

    patch.setattr(Confirmations, "send_marker", send_marker)
    patch.setattr(Confirmations, "has_enough_replicas", True)
    patch.setattr(Confirmations, "_is_confirmed", lambda confirmations, marker, sequence: True)


# Full nodes


@bug("evicts", fault="pause", maxmemory=MAXMEMORY)
def evict_to_make_room_for_replication(patch: MonkeyPatch) -> None:
    genuine = Eviction.make_room

    def make_room(eviction):
        server = running.process.server
        server.keyspace.max_data_bytes = MAXMEMORY // 2 if server.replication.stream.attached else MAXMEMORY
        genuine(eviction)

    patch.setattr(Eviction, "make_room", make_room)
    patch.setattr(Eviction, "due_ms", lambda eviction: NOW if eviction.limit else NEVER)


@bug("but other data", fault="pause", maxmemory=MAXMEMORY)
def evict_without_telling_the_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(Propagation, "record_deletions", _do_nothing)

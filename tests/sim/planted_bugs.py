"""Bugs to plant in the product. Each breaks one rule, and the simulator must notice."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.cluster import admin, epochs, failure_detection, manual_failover, open_slots, ownership, voting
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.unsaved import Unsaved
from shoal.cluster.view import ClusterView
from tests.sim.disk import Disk


def _do_nothing(*arguments: object) -> None:
    pass


# Elections and epochs


def vote_twice(patch: MonkeyPatch) -> None:
    genuine = voting._reason_to_deny

    def forget_last_vote(context, sender, header):
        last_vote, context.view.last_vote_epoch = context.view.last_vote_epoch, 0
        for node in context.view.nodes.values():
            node.voted_about_ms = 0
        try:
            return genuine(context, sender, header)
        finally:
            context.view.last_vote_epoch = last_vote

    patch.setattr(voting, "_reason_to_deny", forget_last_vote)


def win_with_one_vote(patch: MonkeyPatch) -> None:
    patch.setattr(ClusterView, "quorum", property(lambda view: 1))


def keep_epoch_collisions(patch: MonkeyPatch) -> None:
    patch.setattr(epochs, "resolve_collision", _do_nothing)


def never_clear_fail(patch: MonkeyPatch) -> None:
    patch.setattr(failure_detection, "_clear_failed", _do_nothing)


def fail_over_before_catching_up(patch: MonkeyPatch) -> None:
    def start_at_once(context):
        context.manual.can_start = context.manual.primary_offset is not None

    patch.setattr(manual_failover, "_start_when_caught_up", start_at_once)


# nodes.conf


def skip_fsync(patch: MonkeyPatch) -> None:
    genuine = Disk.save
    patch.setattr(Disk, "save", lambda disk, config, fsync: genuine(disk, config, fsync=disk.durable is None))


def ignore_failed_saves(patch: MonkeyPatch) -> None:
    patch.setattr(Unsaved, "admit", lambda unsaved, effect: effect)


# Replicas without their shard's data


def trust_data_after_changing_shards(patch: MonkeyPatch) -> None:
    genuine = ownership.become_replica

    def become_replica(context, primary):
        genuine(context, primary)
        context.has_shard_data = True

    patch.setattr(ownership, "become_replica", become_replica)


def trust_any_data_after_a_restart(patch: MonkeyPatch) -> None:
    genuine = ClusterMachine._start

    def start(machine):
        genuine(machine)
        machine._context.has_shard_data |= not machine._context.dataset.is_empty()

    patch.setattr(ClusterMachine, "_start", start)


def keep_shard_id_after_a_reset(patch: MonkeyPatch) -> None:
    genuine = admin._reset

    def reset(context, *, hard):
        shard_id = context.myself.shard_id
        genuine(context, hard=hard)
        context.myself.shard_id = shard_id

    patch.setattr(admin, "_reset", reset)


# Open slots


def keep_open_slots_from_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(open_slots, "receive_from_primary", _do_nothing)


def ignore_failover_of_the_target(patch: MonkeyPatch) -> None:
    patch.setattr(open_slots, "follow_failover", _do_nothing)


def take_a_reset_for_a_failover(patch: MonkeyPatch) -> None:
    def record_promotion(context, node, *claim):
        predecessor = node.primary
        context.view.make_primary(node)
        open_slots.follow_failover(context, node, predecessor)

    patch.setattr(ownership, "_record_promotion", record_promotion)


def delete_foreign_keys_at_start(patch: MonkeyPatch) -> None:
    def delete_keys(context, slots):
        for slot in slots:
            if context.myself.is_primary and context.view.slot_owner[slot] is not context.myself:
                _delete_slot(context.dataset, slot)

    patch.setattr(ownership, "reconcile_with_dataset", delete_keys)


def let_concurrent_reshards_race(patch: MonkeyPatch) -> None:
    """The greater epoch always wins a slot, and the loser deletes its keys."""

    def delete_keys(context, owner, lost):
        if context.myself.is_primary:
            for slot in slots_of(lost):
                _delete_slot(context.dataset, slot)

    patch.setattr(open_slots, "adjust_for_migration", lambda context, claimant, contested, won: won)
    patch.setattr(open_slots, "keep_lost_keys", delete_keys)


def _delete_slot(data, slot: int) -> None:
    for key in data.keys_in(slot):
        data.write(key, None)

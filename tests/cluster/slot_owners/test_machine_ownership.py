"""Slot ownership: claims, UPDATE messages, epochs and open slots."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import (
    Extensions,
    FailoverAuthRequest,
    MessageFlag,
    MessageType,
    Module,
    NodeFlag,
    Ping,
    Update,
)
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.membership import pings
from shoal.cluster.nodes_conf import config_file
from shoal.cluster.state import drain_records
from shoal.cluster.state.saved import saved_config
from tests.cluster.bitmaps import slots_to_bitmap
from tests.cluster.stage import STANDARD, A, B, C, D, E, F, Stage, member
from tests.cluster.world import ClusterWorld, Host, has_converged

OF_SHOAL = MessageFlag.EXT_DATA | MessageFlag.TRACKS_DATA_AGE
ALL_OF_A = slots_to_bitmap(range(5461))
ALL_OF_B = slots_to_bitmap(range(5461, 10923))
SOME_OF_B = slots_to_bitmap(range(5461, 5471))


def test_a_claim_with_a_greater_epoch_takes_the_slots() -> None:
    stage = Stage(B)
    stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_A))
    assert stage.view.slot_owner[0] is stage.view.nodes[C]
    assert fx.TopologyChanged() in stage.effects
    assert fx.PersistConfig(fsync=True) in stage.effects


def test_a_claim_with_a_smaller_epoch_loses_and_gets_one_update() -> None:
    stage = Stage(B)
    stage.receive(A, stage.ping(A, slots=slots_to_bitmap([*range(5461), 16383])))
    assert stage.view.slot_owner[16383] is stage.view.nodes[C]
    (update,) = stage.sent(Update, to=A)
    assert (update.node, update.config_epoch) == (C, 3)


def test_a_candidate_is_told_the_epoch_of_its_primary_without_the_slots_that_it_has_dropped() -> None:
    stage = Stage(B)
    kept = slots_to_bitmap(range(1, 5461))
    stage.receive(A, stage.ping(A, current_epoch=5, config_epoch=5, slots=kept))
    stage.fails(A, by=C)
    stage.receive(D, FailoverAuthRequest(stage.header(D, current_epoch=6, config_epoch=1, slots=ALL_OF_A)))
    (update,) = stage.sent(Update, to=D)
    assert (update.node, update.config_epoch, update.slots) == (A, 5, kept)


def test_any_claim_wins_an_unassigned_slot() -> None:
    stage = Stage(B)
    stage.ask(ev.DelSlots((16383,)))
    stage.receive(A, stage.ping(A, slots=slots_to_bitmap([*range(5461), 16383])))
    assert stage.view.slot_owner[16383] is stage.view.nodes[A]


def test_a_slot_its_owner_stopped_announcing_can_be_claimed_with_any_epoch() -> None:
    stage = Stage(B)
    stage.receive(C, stage.ping(C, slots=slots_to_bitmap(range(10923, 16383))))
    assert stage.view.slot_owner[16383] is stage.view.nodes[C]
    stage.receive(A, stage.ping(A, slots=slots_to_bitmap([*range(5461), 16383])))
    assert stage.view.slot_owner[16383] is stage.view.nodes[A]


def test_an_owner_that_claims_a_slot_again_keeps_it() -> None:
    stage = Stage(B)
    stage.receive(C, stage.ping(C, slots=slots_to_bitmap(range(10923, 16383))))
    stage.receive(C, stage.ping(C))
    stage.receive(A, stage.ping(A, slots=slots_to_bitmap([*range(5461), 16383])))
    assert stage.view.slot_owner[16383] is stage.view.nodes[C]


def test_a_delayed_packet_does_not_undo_a_move() -> None:
    """It came on the other link. If it counted, the old shard could get the slot back without its keys."""
    stage = Stage(D)
    moved = slots_to_bitmap([0, *range(10923, 16384)])
    stage.receive(C, stage.ping(C, config_epoch=5, slots=moved))
    stage.receive(C, stage.ping(C, config_epoch=5), inbound=True)
    stage.receive(A, stage.ping(A))
    assert stage.view.slot_owner[0] is stage.view.nodes[C]
    stage.receive(C, stage.ping(C, config_epoch=5))
    stage.receive(A, stage.ping(A))
    assert stage.view.slot_owner[0] is stage.view.nodes[A]


def test_two_pings_under_way_do_not_keep_a_dropped_claim_in_doubt() -> None:
    """A new ping for each reply would leave two under way for ever."""
    stage = Stage(D)
    owner = stage.view.nodes[C]
    moved = slots_to_bitmap([0, *range(10923, 16384)])
    stage.receive(C, stage.ping(C, config_epoch=5, slots=moved), inbound=True)
    for _ in range(2):
        pings.send_ping(stage.machine._context, owner)
    assert owner.link.pings - owner.link.pongs == 2
    for _ in range(3):
        stage.now_ms += 1
        stage.receive(C, stage.ping(C, MessageType.PONG, config_epoch=5))
    stage.receive(A, stage.ping(A))
    assert stage.view.slot_owner[0] is stage.view.nodes[A]


def test_an_unchanged_claim_costs_nothing() -> None:
    stage = Stage(B)
    before = stage.view.nodes[A].bitmap
    stage.receive(A, stage.ping(A))
    assert stage.view.nodes[A].bitmap is before
    assert not stage.emitted(fx.TopologyChanged) and not stage.emitted(fx.PersistConfig)


def test_the_keys_of_slots_lost_to_another_are_kept_and_marked() -> None:
    stage = Stage(B, keys={5461: 3, 9000: 1})
    stage.receive(C, stage.ping(C, config_epoch=5, slots=SOME_OF_B))
    owner = stage.view.nodes[C]
    assert stage.view.importing == {5461: owner}
    assert stage.emitted(fx.ReplicateOpenSlots) == [fx.ReplicateOpenSlots((ev.SetSlotImporting(5461, C),))]
    assert stage.view.myself.is_primary


def test_a_primary_with_keys_in_its_lost_slots_does_not_become_a_replica() -> None:
    stage = Stage(B, keys={9000: 1})
    stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_B))
    assert stage.view.myself.is_primary
    assert stage.view.importing == {9000: stage.view.nodes[C]}


@pytest.mark.parametrize(
    ("record", "imports", "is_outdated"),
    [
        (f"{B}/3/", False, True),
        (f"{B}/3/", True, False),
        (f"{B}/2/", False, False),
        (f"{B}/3/a b", False, False),
    ],
    ids=["drained by a successor", "a later import", "its own drain", "malformed"],
)
def test_kept_keys_are_deleted_if_all_are_outdated(record: str, imports: bool, is_outdated: bool) -> None:
    stage = Stage(B, keys={9000: 1})
    stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_B))
    if imports:
        stage.ask(ev.SetSlotImporting(7, A))
    stage.receive(A, Module(stage.header(A), drain_records.MODULE_ID, 0, record.encode()))
    assert bool(stage.emitted(fx.ResetDataset)) == is_outdated


def test_a_primary_that_loses_its_last_slot_follows_the_new_owner() -> None:
    stage = Stage(B)
    stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_B))
    assert stage.emitted(fx.FollowPrimary) == [fx.FollowPrimary(C, "10.0.0.3", 7000)]
    assert stage.view.myself.primary is stage.view.nodes[C]


def test_a_drained_primary_stays_a_primary_if_replica_migration_is_off() -> None:
    stage = Stage(B, allow_replica_migration=False)
    theirs_and_ours = slots_to_bitmap(range(5461, 16384))
    stage.receive(C, stage.ping(C, config_epoch=5, slots=theirs_and_ours))
    assert stage.view.myself.is_primary and not stage.view.myself.slot_count


def promote_replica_without_slots(stage: Stage, *, flags: MessageFlag, shard_id: str = A) -> None:
    header = stage.header(
        D, replica_of=None, config_epoch=9, current_epoch=9, slots=slots_to_bitmap([]), message_flags=flags
    )
    stage.receive(D, Ping(MessageType.PING, header, (), Extensions(shard_id=shard_id)))


@pytest.mark.parametrize("is_promotion_first", [True, False])
def test_a_drained_primary_with_imported_keys_follows_its_promoted_replica(is_promotion_first: bool) -> None:
    """Otherwise both would serve the importing slot, and a deletion on one would not reach the other."""
    stage = Stage(A, keys={5461: 1})
    stage.ask(ev.SetSlotImporting(5461, B))
    steps = [
        lambda: promote_replica_without_slots(stage, flags=OF_SHOAL),
        lambda: stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_A)),
    ]
    for step in steps if is_promotion_first else reversed(steps):
        assert stage.view.myself.is_primary
        step()
    assert stage.view.myself.primary is stage.view.nodes[D]


def test_the_promotion_of_a_replica_is_saved_until_it_is_a_replica_again() -> None:
    """The primary may restart before it loses its last slots."""
    stage = Stage(A)
    promote_replica_without_slots(stage, flags=OF_SHOAL)
    assert stage.emitted(fx.PersistConfig)
    assert stage.machine.saved().promoted_replicas == {D}
    stage.receive(D, stage.ping(D))
    assert not stage.machine.saved().promoted_replicas


@pytest.mark.parametrize(("flags", "shard_id"), [(OF_SHOAL, D), (MessageFlag.EXT_DATA, A)])
def test_a_drained_primary_keeps_imported_keys_if_its_replica_may_have_been_reset(flags, shard_id) -> None:
    """A reset gives a Shoal node another shard ID. Redis keeps its own."""
    stage = Stage(A, keys={5461: 1})
    stage.ask(ev.SetSlotImporting(5461, B))
    stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_A))
    promote_replica_without_slots(stage, flags=flags, shard_id=shard_id)
    assert stage.view.myself.is_primary


def test_a_replica_whose_primary_loses_its_last_slot_follows_the_new_owner() -> None:
    stage = Stage(D, keys={})
    stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_A))
    assert stage.emitted(fx.FollowPrimary)[0].node == C


def test_a_lost_slot_is_no_longer_migrating() -> None:
    stage = Stage(B)
    stage.ask(ev.SetSlotMigrating(5461, A))
    stage.receive(C, stage.ping(C, config_epoch=5, slots=SOME_OF_B))
    assert not stage.view.migrating


def test_an_import_follows_a_failover_of_its_source() -> None:
    stage = Stage(B)
    stage.view.nodes[D].shard_id = A
    stage.ask(ev.SetSlotImporting(7, A))
    stage.receive(D, stage.ping(D, replica_of=None, config_epoch=6, current_epoch=6))
    assert stage.view.importing[7].id == D
    assert stage.view.slot_owner[7] is stage.view.nodes[D]


def test_an_update_is_applied_only_if_it_is_newer() -> None:
    stage = Stage(B)
    stage.receive(A, Update(stage.header(A), 3, C, ALL_OF_A))
    assert stage.view.slot_owner[0] is stage.view.nodes[A]
    stage.receive(A, Update(stage.header(A), 6, C, ALL_OF_A))
    assert stage.view.slot_owner[0] is stage.view.nodes[C]
    assert stage.view.current_epoch == 6


def test_an_update_about_a_replica_promotes_it() -> None:
    stage = Stage(B)
    stage.receive(C, Update(stage.header(C), 6, D, ALL_OF_A))
    assert stage.view.nodes[D].is_primary and stage.view.nodes[D].slot_count == 5461


def test_an_update_introduces_an_owner_and_gossip_brings_its_address() -> None:
    stage = Stage(B)
    stage.wait(10)
    stage.receive(C, Update(stage.header(C), 6, F, ALL_OF_A))
    assert stage.view.slot_owner[0] is stage.view.nodes[F]
    stage.receive(C, stage.ping(C, gossip=(stage.entry(F, NodeFlag.FAIL),)))
    assert [(dial.node, dial.ip) for dial in stage.emitted(fx.Connect)] == [(F, "10.0.0.6")]


def test_an_outdated_update_introduces_no_node() -> None:
    stage = Stage(B)
    stage.receive(C, Update(stage.header(C), 1, F, ALL_OF_A))
    assert F not in stage.view.nodes


def test_an_update_does_not_bring_back_a_forgotten_owner() -> None:
    stage = Stage(B)
    stage.ask(ev.Forget(A))
    stage.receive(C, Update(stage.header(C), 1, A, ALL_OF_A))
    assert A not in stage.view.nodes


def test_an_update_about_myself_is_ignored() -> None:
    stage = Stage(D)
    stage.receive(C, Update(stage.header(C), 6, D, ALL_OF_A))
    assert stage.view.myself.is_replica


def test_a_demoted_primary_hands_its_slots_over_without_a_gap() -> None:
    stage = Stage(B)
    stage.now_ms += 2000
    stage.pongs(A, C, D, E)
    assert stage.view.state_ok
    stage.receive(A, stage.ping(A, replica_of=D, config_epoch=6, current_epoch=6))
    assert stage.view.nodes[A].primary is stage.view.nodes[D]
    assert stage.view.slot_owner[0] is stage.view.nodes[D]
    assert stage.view.state_ok and not stage.emitted(fx.ClusterStateChanged)


def test_a_replica_of_a_demoted_primary_follows_the_new_one() -> None:
    stage = Stage(E)
    stage.receive(A, stage.ping(A, replica_of=D, config_epoch=6, current_epoch=6))
    assert stage.emitted(fx.FollowPrimary)[-1].node == D


# Epochs


def test_a_greater_current_epoch_is_adopted_and_saved_before_it_is_sent() -> None:
    stage = Stage(B)
    stage.receive(C, stage.ping(C, current_epoch=99), inbound=True)
    assert stage.view.current_epoch == 99
    assert stage.comes_before(fx.PersistConfig, Ping)


def test_epochs_of_unknown_senders_are_ignored() -> None:
    stage = Stage(B)
    stage.members[F] = member(F)
    stage.receive(F, stage.ping(F, current_epoch=99), inbound=True)
    assert stage.view.current_epoch == 5


def test_of_two_primaries_with_one_epoch_the_smaller_id_takes_a_fresh_one() -> None:
    stage = Stage(B)
    stage.receive(C, stage.ping(C, config_epoch=2))
    assert stage.view.myself.config_epoch == 6


def test_of_two_primaries_with_one_epoch_the_greater_id_does_nothing() -> None:
    stage = Stage(B, (member(A, epoch=2), member(B, epoch=2), member(C, epoch=3)))
    assert stage.view.myself.config_epoch == 2


def test_the_new_epoch_is_saved_before_it_is_announced() -> None:
    members = (member(A, epoch=1), member(B, epoch=3), member(C, epoch=3))
    stage = Stage(B, members, connected=False)
    for connect in stage.emitted(fx.Connect):
        stage.step(ev.LinkConnected(connect.link))
    stage.receive(C, stage.ping(C, MessageType.PONG))
    assert stage.view.myself.config_epoch == 6
    assert stage.comes_before(fx.PersistConfig, Ping)


def test_nodes_all_created_at_epoch_zero_end_with_different_epochs() -> None:
    world = ClusterWorld()
    hosts = [world.host() for _ in range(4)]
    for index, host in enumerate(hosts):
        host.ask(ev.AddSlots(tuple(range(index * 4096, (index + 1) * 4096))))
    for host in hosts[1:]:
        host.ask(ev.Meet(hosts[0].ip, 7000))
    world.run(5000)
    assert len({host.view.myself.config_epoch for host in hosts}) == 4
    assert all(has_converged(host, hosts) and host.view.state_ok for host in hosts)


# Startup


def test_a_restarted_replica_follows_its_primary_again() -> None:
    stage = Stage(D, STANDARD, connected=False)
    assert stage.emitted(fx.FollowPrimary) == [fx.FollowPrimary(A, "10.0.0.1", 7000)]


def test_a_primary_reconciles_its_slots_with_the_loaded_keys() -> None:
    stage = Stage(B)
    stage.ask(ev.DelSlots((16383,)))
    stage.step(ev.DataLoaded((0, 5461, 16383)))
    view = stage.view
    assert view.slot_owner[5461] is view.slot_owner[16383] is view.myself
    assert view.importing == {0: view.nodes[A]}
    assert fx.PersistConfig(fsync=True) in stage.effects
    stage.step(ev.DataLoaded((0, 5461, 16383)))
    assert fx.PersistConfig(fsync=True) not in stage.effects, "it agrees by now"


def test_a_replica_does_not_reconcile_slots_with_the_loaded_keys() -> None:
    stage = Stage(D)
    stage.step(ev.DataLoaded((0, 16383)))
    assert not stage.view.importing


# Open slots


def half_moved(world: ClusterWorld) -> tuple[Host, Host]:
    """Slot 0 has one key on its source and one on its target, and the marks are replicated."""
    source, target = world.cluster(3, 1)[:2]
    target.ask(ev.SetSlotImporting(0, source.id))
    source.ask(ev.SetSlotMigrating(0, target.id))
    source.write(0)
    target.keys[0] = 1
    world.run(500)
    return source, target


def test_replicas_know_the_open_slots_of_their_shard() -> None:
    world = ClusterWorld()
    source, target = half_moved(world)
    replicas = {host.view.myself.primary.id: host for host in world.hosts if host.view.myself.primary}
    assert replicas[source.id].view.migrating == {0: replicas[source.id].sees(target)}
    assert replicas[target.id].view.importing == {0: replicas[target.id].sees(source)}


@pytest.mark.slow
@pytest.mark.parametrize("dies", [0, 1])
def test_a_half_moved_slot_stays_open_after_a_failover_at_either_end(dies: int) -> None:
    world = ClusterWorld()
    both = half_moved(world)
    world.crash(both[dies])
    world.run(8000)
    shards = [host.view.myself.shard_id for host in both]
    source, target = (next(p for p in world.primaries() if p.view.myself.shard_id == s) for s in shards)
    assert source.view.migrating == {0: source.sees(target)}
    assert target.view.importing == {0: target.sees(source)}


def test_the_target_defends_an_imported_slot_against_a_stale_claim_of_the_source() -> None:
    """In two concurrent reshards, the source is also a target, and so takes a greater epoch."""
    stage = Stage(B, keys={3: 1})
    stage.ask(ev.SetSlotImporting(3, A))
    stage.ask(ev.SetSlotNode(3, B))
    stage.receive(A, stage.ping(A, config_epoch=9, current_epoch=9))
    assert stage.view.slot_owner[3] is stage.view.myself
    assert stage.view.myself.config_epoch > 9
    stage.receive(A, stage.ping(A, config_epoch=9, slots=slots_to_bitmap([0, 1, 2, *range(4, 5461)])))
    stage.receive(A, stage.ping(A, config_epoch=20, current_epoch=20))
    assert stage.view.slot_owner[3] is stage.view.nodes[A], "it had let go: this is a claim like any other"


def test_a_primary_with_imported_keys_stays_a_primary_without_slots() -> None:
    """A full sync from the new owner of its last slot would delete these keys."""
    stage = Stage(B, keys={3: 1})
    stage.ask(ev.SetSlotImporting(3, A))
    stage.receive(A, stage.ping(A, config_epoch=9, slots=slots_to_bitmap(range(10923))))
    assert stage.view.myself.is_primary
    assert stage.view.importing == {3: stage.view.nodes[A]}


@pytest.mark.parametrize("successor_first", [True, False])
def test_a_replaced_source_follows_its_successor_in_any_order_of_claims(successor_first: bool) -> None:
    stage = Stage(A, keys={3: 1, 5000: 1})
    stage.view.nodes[D].shard_id = stage.view.myself.shard_id
    claims = [
        (D, stage.ping(D, replica_of=None, config_epoch=6, slots=slots_to_bitmap(range(5000)))),
        (C, stage.ping(C, config_epoch=7, slots=slots_to_bitmap([*range(5000, 5461), *range(10923, 16384)]))),
    ]
    for node, claim in claims if successor_first else reversed(claims):
        stage.receive(node, claim)
    assert stage.view.myself.primary is stage.view.nodes[D]


def test_a_promoted_replica_inherits_slots_that_its_primary_had_just_imported() -> None:
    members = (member(A, epoch=1), member(B, epoch=2), member(C, epoch=3), member(D, A))
    stage = Stage(D, members)
    stage.step(ev.ReplicationProgress(100, True, stage.now_ms))
    stage.fails(A, by=B)
    stage.votes(B, epoch=6)
    stage.votes(C, epoch=6)
    assert stage.view.myself.is_primary
    stage.view.nodes[A].shard_id = stage.view.myself.shard_id
    imported = slots_to_bitmap([*range(5461), 16383])
    stage.receive(A, stage.ping(A, config_epoch=5, slots=imported))
    assert stage.view.slot_owner[16383] is stage.view.myself
    assert fx.PersistConfig(fsync=True) in stage.effects
    stage.receive(A, stage.ping(A, config_epoch=20, slots=slots_to_bitmap([7])))
    assert stage.view.slot_owner[7] is stage.view.nodes[A], "it was given this one afterwards"


@pytest.mark.parametrize("has_synced", [False, True])
def test_a_replica_remembers_over_a_restart_that_it_has_changed_shards(has_synced: bool) -> None:
    """Its keys cannot tell, if their slots have gone to the new shard as well."""
    stage = Stage(D, keys={16383: 1}, replica_validity_factor=0)
    stage.receive(C, stage.ping(C, config_epoch=9, slots=slots_to_bitmap([*range(5461), 16383])))
    assert stage.view.myself.primary.id == C
    seen_ms = stage.now_ms if has_synced else None
    stage.step(ev.ReplicationProgress(10, primary=C, primary_last_seen_ms=seen_ms))
    saved = config_file.parse_config(config_file.format_config(saved_config(stage.view)))
    restarted = ClusterMachine(stage.machine._context.settings, Random(1), stage, saved, stage.now_ms)
    restarted.step(ev.Tick(), stage.now_ms)
    restarted.step(ev.ReplicationProgress(5000, primary=C), stage.now_ms)
    assert restarted.view.myself.replication_offset == (5000 if has_synced else 0)


def test_a_replica_reports_offset_zero_until_it_has_its_shards_data() -> None:
    stage = Stage(D, keys={5461: 1}, replica_validity_factor=0)
    stage.receive(C, stage.ping(C, config_epoch=5, slots=ALL_OF_A))
    stage.step(ev.ReplicationProgress(5000, primary=A))
    assert stage.view.myself.replication_offset == 0


@pytest.mark.parametrize(
    ("keys", "offset"),
    [({5460: 1}, 5000), ({5460: 9, 5461: 1}, 5000), ({5461: 1}, 0), ({5460: 1, 5461: 9}, 0)],
    ids=["own shard", "own shard that gave a slot", "former shard", "former shard that gave a slot"],
)
def test_a_restarted_replica_is_a_candidate_only_with_keys_of_its_shard(keys: dict, offset: int) -> None:
    stage = Stage(D, STANDARD[:4], keys=keys, replica_validity_factor=0)
    stage.step(ev.ReplicationProgress(5000, primary=A))
    assert stage.view.myself.replication_offset == offset
    stage.fails(A, by=B)
    assert bool(stage.sent(FailoverAuthRequest)) == bool(offset)


@pytest.mark.parametrize("by_update", [False, True])
def test_a_migration_follows_the_successor_of_a_target_that_sends_no_shard_id(by_update: bool) -> None:
    stage = Stage(B)
    stage.view.nodes[D].shard_id = F
    stage.ask(ev.SetSlotMigrating(5461, A))
    if by_update:
        stage.receive(C, Update(stage.header(C), 6, D, ALL_OF_A))
    else:
        stage.receive(D, stage.ping(D, replica_of=None, config_epoch=6, current_epoch=6))
    assert stage.view.migrating[5461].id == D


@pytest.mark.parametrize("epoch", [0, 9], ids=["at once", "after an epoch collision"])
def test_a_migration_does_not_follow_a_replica_of_its_target_that_was_reset(epoch: int) -> None:
    stage = Stage(B)
    stage.ask(ev.SetSlotMigrating(5461, A))
    stage.receive(D, stage.ping(D, replica_of=None, config_epoch=epoch, slots=slots_to_bitmap([])))
    assert stage.view.migrating[5461].id == A


def test_a_replica_that_was_reset_does_not_keep_its_primarys_epoch() -> None:
    stage = Stage(B)
    stage.receive(D, stage.ping(D))
    stage.receive(D, stage.ping(D, replica_of=None, config_epoch=0, slots=slots_to_bitmap([])))
    assert stage.view.nodes[D].config_epoch == 0


def test_a_late_mark_that_names_a_replica_moves_to_its_primary() -> None:
    stage = Stage(E, (*STANDARD[:3], member(D, A), member(E, B)))
    stage.step(ev.SlotChangedByPrimary(ev.SetSlotMigrating(5461, D)))
    stage.receive(D, stage.ping(D))
    assert stage.view.migrating[5461].id == A


def test_a_promoted_replica_inherits_no_slot_that_has_left_its_shard() -> None:
    """Slot 0 has gone to B and on to C. B's release and a late packet from A arrive before C's claim."""
    stage = Stage(D)
    stage.receive(B, stage.ping(B, config_epoch=4, slots=slots_to_bitmap([0, *range(5461, 10923)])))
    stage.ask(ev.Failover(ev.FailoverMode.TAKEOVER))
    stage.receive(B, stage.ping(B, config_epoch=4))
    stage.receive(A, stage.ping(A), inbound=True)
    assert stage.view.slot_owner[0] is stage.view.nodes[B]
    stage.receive(C, stage.ping(C, config_epoch=5, slots=slots_to_bitmap([0, *range(10923, 16384)])))
    assert stage.view.slot_owner[0] is stage.view.nodes[C]


def test_a_promoted_replica_inherits_a_dropped_slot_that_its_primary_still_claims_when_asked() -> None:
    stage = Stage(D)
    stage.ask(ev.Failover(ev.FailoverMode.TAKEOVER))
    stage.receive(B, stage.ping(B, slots=slots_to_bitmap(range(5462, 10923))))
    imported = slots_to_bitmap(range(5462))
    stage.receive(A, stage.ping(A, slots=imported), inbound=True)
    assert stage.view.slot_owner[5461] is stage.view.nodes[B]
    stage.wait(600)
    stage.receive(A, stage.ping(A, MessageType.PONG, slots=imported))
    assert stage.view.slot_owner[5461] is stage.view.myself


def test_a_packet_from_before_a_promotion_does_not_undo_it() -> None:
    stage = Stage(B)
    as_replica = stage.ping(D)
    stage.receive(D, stage.ping(D, replica_of=None, flags=stage.members[A].flags, config_epoch=6))
    stage.receive(D, as_replica, inbound=True)
    assert stage.view.slot_owner[0] is stage.view.nodes[D]
    stage.receive(D, as_replica)
    assert stage.view.nodes[D].is_replica


def drained_primary(stage: Stage) -> Ping:
    """A takes a slot from C on an inbound link. Returns A's packet after all its slots have moved to B."""
    all_of_a = [*range(5461), 16383]
    stage.receive(A, stage.ping(A, config_epoch=9, slots=slots_to_bitmap(all_of_a)), inbound=True)
    slots = slots_to_bitmap([*all_of_a, *range(5461, 10923)])
    header = stage.header(A, replica_of=B, flags=stage.members[D].flags, config_epoch=2, slots=slots)
    return Ping(MessageType.PING, header, (), Extensions(shard_id="2" * 40))


def test_a_demotion_counts_on_the_link_that_replaces_the_link_of_the_claim() -> None:
    """The older link stays open if the peer's machine has lost power."""
    stage = Stage(C)
    stage.step(ev.MessageReceived(-7, drained_primary(stage), "10.0.0.1", "10.0.0.9"))
    assert stage.view.nodes[A].primary is stage.view.nodes[B]


def test_a_replica_does_not_take_the_shard_id_from_a_demotion_that_it_ignores() -> None:
    """It would later follow the new owner as a node of its own shard, and compete with the wrong data."""
    stage = Stage(D, keys={})
    demotion = drained_primary(stage)
    stage.receive(A, demotion)
    assert stage.view.myself.primary is stage.view.nodes[A]
    claim = stage.header(B, config_epoch=10, slots=demotion.header.slots)
    stage.receive(B, Ping(MessageType.PING, claim, (), demotion.extensions))
    assert stage.view.myself.primary is stage.view.nodes[B] and stage.view.awaits_copy


@pytest.mark.parametrize("by_update", [False, True])
def test_a_promotion_clears_the_fail_flag_of_a_replica(by_update: bool) -> None:
    stage = Stage(B)
    stage.fails(D, by=C)
    assert stage.view.nodes[D].fail
    if by_update:
        stage.receive(C, Update(stage.header(C), 6, D, ALL_OF_A))
    else:
        stage.receive(D, stage.ping(D, replica_of=None, config_epoch=6, current_epoch=6))
    assert stage.view.nodes[D].owns_slots
    assert not stage.view.nodes[D].fail


def test_a_mark_does_not_follow_a_former_replica_of_its_target_that_leads_another_shard() -> None:
    stage = Stage(B)
    assert stage.ask(ev.SetSlotMigrating(6000, A)) == "OK"
    assert stage.ask(ev.SetSlotMigrating(6001, C)) == "OK"
    demoted = stage.ping(C, replica_of=D, flags=NodeFlag.REPLICA, current_epoch=6, config_epoch=6)
    stage.receive(C, replace(demoted, extensions=Extensions(shard_id=C)))
    assert stage.view.slot_owner[16383].id == D
    assert stage.view.migrating[6000].id == A
    assert stage.view.migrating[6001].id == D

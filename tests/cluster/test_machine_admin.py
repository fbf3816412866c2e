"""CLUSTER subcommands: their effects and their exact replies."""

from __future__ import annotations

import pytest

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import MessageType, NodeFlag, Ping
from tests.cluster.bitmaps import slots_to_bitmap
from tests.cluster.stage import A, B, C, D, E, F, Stage, member
from tests.cluster.world import ClusterWorld, has_converged

X = "0" * 40


@pytest.mark.parametrize(
    ("me", "request_", "text"),
    [
        (B, ev.Meet("nowhere", 7000), "ERR Invalid node address specified: nowhere:7000"),
        (B, ev.Meet("10.0.0.7", 0), "ERR Invalid node address specified: 10.0.0.7:0"),
        (B, ev.Meet("10.0.0.7", 60000), "ERR Invalid node address specified: 10.0.0.7:60000"),
        (B, ev.Forget(X), f"ERR Unknown node {X}"),
        (B, ev.Forget(B), "ERR I tried hard but I can't forget myself..."),
        (D, ev.Forget(A), "ERR Can't forget my master!"),
        (B, ev.AddSlots((1,)), "ERR Slot 1 is already busy"),
        (B, ev.AddSlots((1, 1)), "ERR Slot 1 specified multiple times"),
        (B, ev.DelSlots((2, 2)), "ERR Slot 2 specified multiple times"),
        (B, ev.FlushSlots(), "ERR DB must be empty to perform CLUSTER FLUSHSLOTS."),
        (D, ev.SetSlotStable(1), "ERR Please use SETSLOT only with masters."),
        (B, ev.SetSlotMigrating(1, A), "ERR I'm not the owner of hash slot 1"),
        (B, ev.SetSlotMigrating(5461, X), f"ERR I don't know about node {X}"),
        (B, ev.SetSlotMigrating(5461, D), "ERR Target node is not a master"),
        (B, ev.SetSlotImporting(5461, A), "ERR I'm already the owner of hash slot 5461"),
        (B, ev.SetSlotImporting(1, X), f"ERR I don't know about node {X}"),
        (B, ev.SetSlotImporting(1, D), "ERR Target node is not a master"),
        (B, ev.SetSlotNode(1, X), f"ERR Unknown node {X}"),
        (B, ev.SetSlotNode(1, D), "ERR Target node is not a master"),
        (
            B,
            ev.SetSlotNode(5461, A),
            "ERR Can't assign hashslot 5461 to a different node while I still hold keys for this hash slot.",
        ),
        (B, ev.Replicate(X), f"ERR Unknown node {X}"),
        (B, ev.Replicate(B), "ERR Can't replicate myself"),
        (D, ev.Replicate(E), "ERR I can only replicate a master, not a replica."),
        (
            B,
            ev.Replicate(A),
            "ERR To set a master the node must be empty and without assigned slots.",
        ),
        (B, ev.Failover(), "ERR You should send CLUSTER FAILOVER to a replica"),
        (B, ev.Reset(), "ERR CLUSTER RESET can't be called with master nodes containing keys"),
        (B, ev.SetConfigEpoch(-1), "ERR Invalid config epoch specified: -1"),
        (
            B,
            ev.SetConfigEpoch(9),
            "ERR The user can assign a config epoch only when the node does not know any other node.",
        ),
    ],
)
def test_a_refused_request_says_why_and_changes_nothing(
    me: str, request_: ev.AdminRequest, text: str
) -> None:
    stage = Stage(me, keys={5461: 1})
    before = stage.machine.saved()
    assert stage.ask(request_) == text
    assert stage.machine.saved() == before
    assert stage.effects == [fx.AnswerAdmin(text, is_error=True)]


def test_deleting_an_unassigned_slot_is_refused() -> None:
    stage = Stage(F, (member(F),))
    assert stage.ask(ev.DelSlots((5,))) == "ERR Slot 5 is already unassigned"


def test_a_config_epoch_is_assigned_once() -> None:
    stage = Stage(F, (member(F),), epoch=0)
    assert stage.ask(ev.SetConfigEpoch(4)) == "OK"
    assert (stage.view.myself.config_epoch, stage.view.current_epoch) == (4, 4)
    assert stage.ask(ev.SetConfigEpoch(5)) == "ERR Node config epoch is already non-zero"


def test_failover_is_refused_while_the_primary_is_down() -> None:
    stage = Stage(D)
    stage.fails(A, by=B)
    text = "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE"
    assert stage.ask(ev.Failover()) == text


def test_failover_is_refused_while_the_primary_link_is_down() -> None:
    stage = Stage(D)
    stage.step(ev.ReplicationProgress(100, primary_link_up=False))
    text = "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE"
    assert stage.ask(ev.Failover()) == text


def test_the_reply_comes_after_the_save() -> None:
    stage = Stage(F, (member(F),), keys={})
    stage.ask(ev.AddSlots((1, 2, 3)))
    kinds = [type(effect) for effect in stage.effects]
    assert fx.PersistConfig(fsync=True) in stage.effects
    assert kinds.index(fx.PersistConfig) < kinds.index(fx.AnswerAdmin)


def test_bumpepoch_raises_the_epoch_unless_it_is_already_the_greatest() -> None:
    stage = Stage(B)
    assert stage.ask(ev.BumpEpoch()) == "BUMPED 6"
    assert stage.ask(ev.BumpEpoch()) == "STILL 6"


def test_added_slots_are_announced_at_once() -> None:
    stage = Stage(B)
    stage.now_ms += 500
    stage.ask(ev.DelSlots((5461,)))
    assert [message.kind for message in stage.sent(Ping, to=C)] == [MessageType.PONG]


def test_flushslots_unassigns_all_slots() -> None:
    stage = Stage(B, keys={}, members=(member(A, epoch=1), member(B, epoch=2)))
    assert stage.ask(ev.FlushSlots()) == "OK"
    assert not stage.view.myself.slot_count


# FORGET


def test_a_forgotten_node_is_not_learnt_again_by_gossip_for_a_minute() -> None:
    stage = Stage(B)
    assert stage.ask(ev.Forget(D)) == "OK"
    stage.receive(C, stage.ping(C, gossip=(stage.entry(D),)))
    assert D not in stage.view.nodes
    stage.now_ms += 60_000
    stage.receive(C, stage.ping(C, gossip=(stage.entry(D),)))
    assert D in stage.view.nodes


def test_forgetting_a_node_twice_is_fine() -> None:
    stage = Stage(B)
    assert stage.ask(ev.Forget(D)) == "OK"
    assert stage.ask(ev.Forget(D)) == "OK"


@pytest.mark.slow
def test_one_forget_is_enough_for_the_whole_cluster() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    world.run(2000)
    gone = hosts[5]
    world.crash(gone)
    assert hosts[0].ask(ev.Forget(gone.id)) == "OK"
    world.until(lambda: all(gone.id not in host.view.nodes for host in hosts[:5]), limit_ms=2000)
    world.run(30_000)
    assert all(gone.id not in host.view.nodes for host in hosts[:5])


def test_forget_is_sent_to_a_peer_again_only_if_it_still_gossips_about_the_node() -> None:
    stage = Stage(B)
    stage.now_ms += 200
    stage.ask(ev.Forget(D))
    (ping,) = stage.sent(Ping, to=C)
    assert [forgotten.node for forgotten in ping.extensions.forgotten] == [D]
    stage.receive(C, stage.ping(C))
    assert not stage.sent(Ping)[0].extensions.forgotten
    stage.receive(C, stage.ping(C, gossip=(stage.entry(D),)))
    stage.receive(C, stage.ping(C))
    assert stage.sent(Ping)[0].extensions.forgotten


# RESET


def test_a_soft_reset_forgets_all_nodes_and_keeps_the_id() -> None:
    stage = Stage(D, keys={})
    assert stage.ask(ev.Reset()) == "OK"
    assert list(stage.view.nodes) == [D]
    assert stage.view.myself.is_primary and stage.view.current_epoch == 5
    assert fx.BecomePrimary() in stage.effects and fx.ResetDataset() in stage.effects
    assert not stage.view.links or all(link.node is None for link in stage.view.links.values())


def test_a_hard_reset_makes_a_new_node() -> None:
    stage = Stage(D, keys={})
    assert stage.ask(ev.Reset(hard=True)) == "OK"
    assert stage.view.myself.id != D and list(stage.view.nodes) == [stage.view.myself.id]
    assert (stage.view.current_epoch, stage.view.last_vote_epoch, stage.view.myself.config_epoch) == (0, 0, 0)


# SETSLOT


def test_a_slot_moves_from_one_primary_to_another() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    source, target = hosts[0], hosts[1]
    source.write(0)
    assert target.ask(ev.SetSlotImporting(0, source.id)) == "OK"
    assert source.ask(ev.SetSlotMigrating(0, target.id)) == "OK"
    assert source.view.migrating[0].id == target.id and target.view.importing[0].id == source.id
    target.keys[0] = source.keys.pop(0)
    before = target.view.myself.config_epoch
    assert target.ask(ev.SetSlotNode(0, target.id)) == "OK"
    assert source.ask(ev.SetSlotNode(0, target.id)) == "OK"
    assert target.view.myself.config_epoch > max(before, source.view.myself.config_epoch)
    world.until(lambda: all(has_converged(host, hosts) for host in hosts), limit_ms=2000)
    assert not source.view.migrating and not target.view.importing


def finish_import(stage: Stage, slot: int) -> list[str]:
    """Take an open slot, and return the nodes that get the claim at once."""
    assert stage.ask(ev.SetSlotNode(slot, B)) == "OK"
    return [node for node in (A, C, D, E) if stage.sent(Ping, to=node)]


def test_the_source_gets_the_claim_once_for_each_batch_of_slots_and_the_others_wait() -> None:
    stage = Stage(B)
    stage.wait(100)
    for slot in range(3):
        stage.ask(ev.SetSlotImporting(slot, A))
    assert [finish_import(stage, slot) for slot in range(3)] == [[A, C, D, E], [], [A]]
    (pong,) = stage.sent(Ping)
    assert (pong.kind, pong.header.slots) == (MessageType.PONG, stage.view.myself.bitmap)


def test_a_due_announcement_is_the_only_packet_for_the_source() -> None:
    stage = Stage(B)
    stage.wait(100)
    stage.ask(ev.SetSlotImporting(0, A))
    finish_import(stage, 0)
    assert len(stage.sent(Ping, to=A)) == 1


def test_a_new_epoch_is_on_disk_before_the_source_gets_the_claim() -> None:
    stage = Stage(B)
    stage.wait(100)
    stage.ask(ev.BumpEpoch())
    stage.receive(C, stage.ping(C, current_epoch=9))
    stage.ask(ev.SetSlotImporting(0, A))
    assert finish_import(stage, 0) == [A]
    send = next(effect for effect in stage.effects if isinstance(effect, fx.Send))
    assert stage.effects.index(fx.PersistConfig(fsync=True)) < stage.effects.index(send)


def test_a_target_with_replicas_sends_its_claim_to_the_source_too() -> None:
    stage = Stage(A)
    stage.wait(100)
    stage.ask(ev.BumpEpoch())
    stage.ask(ev.SetSlotImporting(5461, B))
    assert stage.ask(ev.SetSlotNode(5461, A)) == "OK"
    assert stage.sent(Ping) == stage.sent(Ping, to=B) != []


def test_a_source_gets_no_early_claim_of_its_last_slot() -> None:
    """As a replica, it would refuse the tool's next SETSLOT."""
    stage = Stage(B)
    stage.wait(100)
    stage.view.assign(stage.view.nodes[A].slot_bits ^ 1, stage.view.nodes[C])
    stage.ask(ev.BumpEpoch())
    stage.ask(ev.SetSlotImporting(0, A))
    assert finish_import(stage, 0) == []


def test_the_source_keeps_a_slot_until_the_target_claims_it() -> None:
    stage = Stage(B, keys={})
    assert stage.ask(ev.SetSlotNode(5461, C)) == "OK"
    assert stage.view.slot_owner[5461] is stage.view.myself
    assert stage.view.migrating == {5461: stage.view.nodes[C]}
    stage.receive(C, stage.ping(C, slots=slots_to_bitmap([5461, *range(10923, 16384)])))
    assert stage.view.slot_owner[5461] is stage.view.nodes[C]
    assert not stage.view.migrating


@pytest.mark.parametrize(
    ("target_epoch", "keys", "needs_fsync"), [(9, {}, False), (9, {5461: 1}, True), (1, {}, True)]
)
def test_a_release_is_saved_lazily_only_if_the_slot_is_empty_and_the_target_outranks_us(
    target_epoch: int, keys: dict[int, int], needs_fsync: bool
) -> None:
    stage = Stage(B, keys=keys)
    stage.receive(A, stage.ping(A, config_epoch=target_epoch, current_epoch=9))
    stage.ask(ev.SetSlotMigrating(5461, A))
    stage.receive(A, stage.ping(A, config_epoch=target_epoch, slots=slots_to_bitmap(range(5462))))
    assert stage.view.slot_owner[5461] is stage.view.nodes[A]
    assert fx.PersistConfig(fsync=needs_fsync) in stage.effects


def test_a_source_that_is_told_first_releases_the_slot_when_the_target_answers() -> None:
    stage = Stage(B, keys={})
    stage.wait(600)
    earlier = stage.view.nodes[C].link.pings - stage.view.nodes[C].link.pongs
    assert earlier and stage.ask(ev.SetSlotNode(5461, C)) == "OK"
    stage.pongs(*[C] * earlier)
    assert stage.view.slot_owner[5461] is stage.view.myself
    stage.pongs(C)
    assert stage.view.slot_owner[5461] is stage.view.nodes[C]
    assert not stage.view.migrating


def test_the_rest_of_the_cluster_learns_of_a_moved_slot_from_the_target_alone() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    target, source = hosts[1], hosts[0]
    target.ask(ev.SetSlotImporting(0, source.id))
    target.ask(ev.SetSlotNode(0, target.id))
    world.until(lambda: all(has_converged(host, hosts) for host in hosts), limit_ms=1000)


def test_giving_the_last_slot_away_makes_a_replica() -> None:
    stage = Stage(B, keys={})
    stage.ask(ev.DelSlots(tuple(range(5462, 10923))))
    assert stage.ask(ev.SetSlotNode(5461, C)) == "OK"
    stage.receive(C, stage.ping(C, slots=slots_to_bitmap([5461, *range(10923, 16384)])))
    assert stage.view.myself.primary is stage.view.nodes[C]


def test_stable_closes_an_open_slot() -> None:
    stage = Stage(B)
    stage.ask(ev.SetSlotMigrating(5461, A))
    stage.ask(ev.SetSlotImporting(1, A))
    assert stage.ask(ev.SetSlotStable(5461)) == "OK" and stage.ask(ev.SetSlotStable(1)) == "OK"
    assert not stage.view.migrating and not stage.view.importing


# REPLICATE


def test_a_replica_can_be_sent_to_another_primary() -> None:
    stage = Stage(D)
    assert stage.ask(ev.Replicate(B)) == "OK"
    assert stage.emitted(fx.FollowPrimary) == [fx.FollowPrimary(B, "10.0.0.2", 7000)]
    assert stage.view.myself.shard_id == B


def test_a_nofailover_replica_announces_it() -> None:
    stage = Stage(D, replica_no_failover=True)
    stage.receive(C, stage.ping(C))
    assert stage.sent(Ping)[0].header.flags & NodeFlag.NOFAILOVER

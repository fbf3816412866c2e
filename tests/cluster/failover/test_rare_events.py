"""Orders of events that random schedules all but never produce (see tests/sim/harness/rule_probes.py)."""

from dataclasses import replace

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster import exchange
from shoal.cluster.bus.messages import (
    FailoverAuthAck,
    FailoverAuthRequest,
    ManualFailoverStart,
    MessageFlag,
    MessageType,
    Module,
    Ping,
)
from shoal.cluster.bus.versions import CURRENT
from shoal.cluster.state.positions import StreamPosition
from shoal.cluster.state.shard_records import MODULE_ID, ShardRecord
from shoal.node.replication.ancestry import Segment
from tests.cluster.bitmaps import ranges_to_bitmap
from tests.cluster.stage import SLOTS, STANDARD, TIMEOUT_MS, A, B, C, D, E, F, Stage, member

POSITION = StreamPosition("1" * 40, 100)


class ShoalStage(Stage):
    """All peers run this release."""

    def header(self, node, **changes):
        header = super().header(node, version_number=CURRENT, **changes)
        return header._replace(message_flags=header.message_flags | MessageFlag.TRACKS_DATA_AGE)


def synced(stage):
    stage.step(ev.ReplicationProgress(100, True, stage.now_ms))
    return stage


def receivers(stage, effects, kind):
    sends = [each for each in effects if isinstance(each, fx.Send) and isinstance(each.message, kind)]
    return {stage.view.links[each.link].node.id for each in sends}


def refusal(stage):
    assert not stage.sent(FailoverAuthAck)
    return next(line for line in stage.log_lines() if "auth denied" in line)


# Voters


def test_a_candidate_whose_primary_is_unknown_gets_no_vote():
    stage = Stage(B)
    stage.receive(D, stage.ping(D, replica_of=None, slots=ranges_to_bitmap(())))
    stage.receive(D, stage.ping(D, replica_of=F))
    stage.receive(D, FailoverAuthRequest(stage.header(D, replica_of=F, current_epoch=6)))
    assert refusal(stage).endswith("I don't know its master")


def test_a_primary_whose_silent_replica_has_led_the_shard_does_not_vote():
    stage = ShoalStage(B, (*STANDARD, member(F, B)))
    stage.view.nodes[F].contact.data_received_ms = 0
    stage.view.records[B] = ShardRecord(B, 4, 1, F, POSITION, is_closed=False, is_saved=False)
    stage.fails(A, by=C)
    stage.request(D, 6, MessageFlag.RECENT)
    assert refusal(stage).endswith("a replica may have replaced me as a voter")


def test_another_shard_id_alone_does_not_show_that_a_primary_was_reset():
    """Redis 7.0 has no shard IDs, so each of its nodes gets a random one."""
    stage = Stage(B)
    stage.view.nodes[D].shard_id = F
    stage.fails(A, by=C)
    stage.request(D, 6)
    assert stage.sent(FailoverAuthAck, to=D)


# Replicas


def test_a_replica_runs_against_a_primary_that_keeps_denying_its_slots():
    """It has not synced since its start, so it would not run against a primary that has failed."""
    stage = Stage(D)
    stage.receive(A, stage.ping(A, replica_of=D), inbound=True)
    effects = []
    for _ in range(30):
        effects += stage.wait(TIMEOUT_MS // 10)
        effects += stage.receive(A, stage.ping(A, MessageType.PONG, replica_of=D))
        stage.pongs(B, C, E)
    assert receivers(stage, effects, FailoverAuthRequest) >= {B, C}
    assert not stage.view.nodes[A].is_failing


def test_a_ping_from_before_an_import_does_not_show_that_the_replica_has_caught_up():
    stage = synced(Stage(D))
    with_import = ranges_to_bitmap((SLOTS[A], (16383, 16383)))
    imported = {"slots": with_import, "config_epoch": 6, "current_epoch": 6, "replication_offset": 200}
    stage.receive(A, stage.ping(A, **imported))
    stage.receive(A, stage.ping(A, replication_offset=100), inbound=True)
    assert stage.view.myself.data_age.is_outdated
    stage.step(ev.ReplicationProgress(200, True, stage.now_ms))
    stage.receive(A, stage.ping(A, **imported))
    assert not stage.view.myself.data_age.is_outdated


def test_an_unrelated_dataset_ends_the_validity_of_former_shard_ids():
    stage = Stage(D)
    stage.view.former_shard_ids = frozenset({F})
    stage.step(ev.DatasetCopied(A, is_related=True))
    assert stage.view.former_shard_ids
    stage.step(ev.DatasetCopied(A, is_related=False))
    assert not stage.view.former_shard_ids
    assert fx.PersistConfig(fsync=True) in stage.effects


def test_a_winner_that_has_stepped_down_has_nothing_to_undo():
    stage = synced(Stage(D))
    stage.ask(ev.Failover(ev.FailoverMode.FORCE))
    stage.wait(200)
    for voter in (B, C):
        stage.votes(voter, stage.view.current_epoch)
    assert stage.view.myself.owns_slots
    stage.receive(E, stage.ping(E, replica_of=None, current_epoch=9, config_epoch=9))
    stage.step(ev.WinNotSaved())
    assert stage.view.myself.primary.id == E


def test_a_replica_that_is_asked_for_a_failover_may_choose_itself():
    """Its primary sends no reports, so it cannot be asked to hand over."""
    members = replace(member(A, epoch=1), slots=((0, 16383),)), member(D, A)
    stage = synced(Stage(D, members, single_shard=True))
    stage.ask(ev.ReplacePrimary(A))
    assert stage.sent(ManualFailoverStart, to=A)


def test_a_replica_does_not_migrate_while_its_primary_is_no_primary():
    stage = synced(Stage(D, (*STANDARD, member(F, B)), require_full_coverage=False))
    stage.view.nodes[B].migrate_to = True
    stage.fails(F, by=C)
    stage.receive(A, stage.ping(A, replica_of="9" * 40, config_epoch=5, slots=ranges_to_bitmap(())))
    for _ in range(30):
        synced(stage).wait(TIMEOUT_MS // 4)
        stage.pongs(B, C, E)
        stage.receive(A, stage.ping(A, MessageType.PONG, replica_of="9" * 40, config_epoch=5))
    assert stage.view.myself.primary.id == A


# Primaries


def test_a_primary_ignores_the_request_to_take_over():
    stage = Stage(B)
    stage.receive(A, ManualFailoverStart(stage.header(A, message_flags=MessageFlag.FORCE_ACK)))
    assert not stage.sent(ManualFailoverStart) and not stage.emitted(fx.PauseWrites)


def test_a_primary_yields_to_no_stranger():
    stage = Stage(A)
    stage.step(ev.ReplicaAhead(F, (1, 1)))
    assert not stage.view.feigns_failure and not stage.emitted(fx.CloseLink)


def test_a_primary_with_old_files_names_no_successor_until_all_replicas_have_shown_their_stamps():
    stage = Stage(A)
    effects = stage.step(ev.ReplicaAhead(D, (1, 1)))
    for replica in (D, E):
        effects += stage.receive(replica, stage.ping(replica, replication_offset=100), inbound=True)
    effects += stage.wait(TIMEOUT_MS // 5)
    assert not receivers(stage, effects, Module)
    effects = stage.step(ev.ReplicaAhead(E, (1, 2))) + stage.wait(TIMEOUT_MS // 5)
    assert receivers(stage, effects, Module) == {E}


def test_a_reelection_ends_when_an_operator_gives_the_primary_a_later_epoch():
    stage = ShoalStage(A)
    stage.receive(B, Module(stage.header(B), MODULE_ID, exchange.REPORT, f" {A}/4".encode()))
    for _ in range(12):
        stage.pongs(B, C, D, E)
        stage.wait(TIMEOUT_MS // 4)
    assert stage.view.last_vote_epoch > 5
    stage.ask(ev.BumpEpoch())
    epoch = stage.view.myself.config_epoch
    for voter in (B, C):
        stage.votes(voter, stage.view.last_vote_epoch)
    assert stage.view.myself.config_epoch == epoch
    assert not stage.machine._context.election.requested


def test_a_closed_record_opens_when_an_older_node_joins():
    stage = synced(ShoalStage(D))
    stage.view.records[A] = ShardRecord(A, 1, 1, A, stage.position(), is_closed=True, is_saved=True)
    stage.segments = lambda: [Segment(*stage.position())]
    stage.ask(ev.Failover(ev.FailoverMode.TAKEOVER))
    stage.wait(200)
    assert stage.view.records[A].is_closed
    stage.receive(C, Ping(MessageType.PONG, Stage.header(stage, C), ()))
    stage.wait(200)
    assert not stage.view.records[A].is_closed

"""CLUSTER FAILOVER: a replica and its primary swap roles."""

from __future__ import annotations

import pytest

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import (
    FailoverAuthAck,
    FailoverAuthRequest,
    ManualFailoverStart,
    MessageFlag,
    Module,
    Ping,
)
from shoal.cluster.exchange import REPORT
from shoal.cluster.state.positions import StreamPosition
from shoal.cluster.state.shard_records import MODULE_ID, ShardRecord
from tests.cluster.stage import A, B, C, D, E, Stage
from tests.cluster.world import ClusterWorld, has_converged

PAUSED = MessageFlag.PAUSED | MessageFlag.EXT_DATA


def replica(offset: int = 100) -> Stage:
    stage = Stage(D)
    stage.step(ev.ReplicationProgress(offset, True, stage.now_ms))
    return stage


def test_the_replica_asks_its_primary_to_pause() -> None:
    stage = replica()
    assert stage.ask(ev.Failover()) == "OK"
    assert stage.sent(ManualFailoverStart, to=A) and not stage.sent(FailoverAuthRequest)


def test_the_primary_pauses_writes_for_twice_the_failover_timeout() -> None:
    stage = Stage(A)
    stage.receive(D, ManualFailoverStart(stage.header(D)))
    assert stage.emitted(fx.PauseWrites) == [fx.PauseWrites(stage.now_ms + 10_000)]


def test_the_primary_obeys_only_its_own_replicas() -> None:
    stage = Stage(B)
    stage.receive(D, ManualFailoverStart(stage.header(D)))
    assert not stage.emitted(fx.PauseWrites)


def test_the_final_offset_is_announced_only_after_writes_are_paused() -> None:
    stage = Stage(A)
    stage.step(ev.ReplicationProgress(100))
    stage.receive(D, ManualFailoverStart(stage.header(D)))
    assert not stage.sent(Ping)
    stage.step(ev.ReplicationProgress(110))
    assert not stage.sent(Ping)
    stage.step(ev.WritesPaused(120))
    (ping,) = stage.sent(Ping, to=D)
    assert ping.header.replication_offset == 120
    assert ping.header.message_flags & MessageFlag.PAUSED


def test_the_replica_requests_votes_when_it_reaches_the_final_offset() -> None:
    stage = replica(offset=100)
    stage.ask(ev.Failover())
    stage.receive(A, stage.ping(A, message_flags=PAUSED, replication_offset=120), inbound=True)
    assert not stage.sent(FailoverAuthRequest)
    stage.step(ev.ReplicationProgress(120, True, stage.now_ms))
    requests = stage.sent(FailoverAuthRequest)
    assert requests and all(r.header.message_flags & MessageFlag.FORCE_ACK for r in requests)


def test_offsets_of_a_primary_that_is_not_paused_do_not_count() -> None:
    stage = replica(offset=100)
    stage.ask(ev.Failover())
    stage.receive(A, stage.ping(A, replication_offset=100), inbound=True)
    assert not stage.sent(FailoverAuthRequest)


def test_force_asks_for_votes_without_the_primary() -> None:
    stage = replica()
    assert stage.ask(ev.Failover(ev.FailoverMode.FORCE)) == "OK"
    assert stage.sent(FailoverAuthRequest) and not stage.sent(ManualFailoverStart)
    stage.votes(B, epoch=6)
    stage.votes(C, epoch=6)
    assert stage.view.myself.is_primary


def test_takeover_needs_no_votes_and_is_saved_before_it_is_announced() -> None:
    stage = replica()
    stage.now_ms += 200
    assert stage.ask(ev.Failover(ev.FailoverMode.TAKEOVER)) == "OK"
    assert stage.view.myself.slot_count == 5461 and stage.view.myself.config_epoch == 6
    assert stage.comes_before(fx.PersistConfig, Ping)


def test_the_primary_resumes_writes_once_the_replica_has_answered_after_the_timeout() -> None:
    stage = Stage(A)
    stage.receive(D, ManualFailoverStart(stage.header(D)))
    stage.step(ev.WritesPaused(100))
    for _ in range(50):
        stage.pongs(B, C, D, E)
        stage.wait(100)
        assert not stage.emitted(fx.ResumeWrites)
    link = stage.view.nodes[D].link
    assert link is not None
    stage.pongs(*[D] * (link.pings - link.pongs))
    stage.wait(100)
    assert stage.emitted(fx.ResumeWrites)


def test_the_replica_gives_up_after_the_timeout() -> None:
    stage = replica()
    stage.ask(ev.Failover())
    stage.now_ms += 5000
    stage.step(ev.Tick())
    assert "Manual failover timed out." in stage.log_lines()
    stage.receive(A, stage.ping(A, message_flags=PAUSED, replication_offset=100), inbound=True)
    assert not stage.sent(FailoverAuthRequest)


def test_the_old_primary_resumes_writes_only_after_it_becomes_a_replica() -> None:
    stage = Stage(A)
    stage.receive(D, ManualFailoverStart(stage.header(D)))
    stage.receive(D, stage.ping(D, replica_of=None, config_epoch=6, current_epoch=6))
    kinds = [type(effect) for effect in stage.effects]
    assert kinds.index(fx.FollowPrimary) < kinds.index(fx.ResumeWrites)


def test_a_manual_failover_is_quick_and_loses_nothing() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    primary, successor = hosts[0], hosts[3]
    primary.write(0)
    assert successor.ask(ev.Failover()) == "OK"
    took = world.until(lambda: successor.view.myself.is_primary and primary.view.myself.is_replica)
    assert took <= 50
    world.until(
        lambda: all(has_converged(host, hosts) and host.view.state_ok for host in hosts), limit_ms=500
    )
    assert not primary.paused_until_ms and successor.keys == {0: 1}
    assert not any(fx.ClusterStateChanged(ok=False) in host.log for host in hosts)


@pytest.mark.parametrize(
    ("flags", "offset", "goes_on"),
    [(PAUSED, 100, True), (PAUSED, 120, False), (MessageFlag.EXT_DATA, 100, False)],
)
def test_a_new_shard_record_ends_the_failover_unless_it_comes_from_the_same_pause(
    flags, offset, goes_on
) -> None:
    stage = replica()
    stage.ask(ev.Failover())
    stage.receive(A, stage.ping(A, message_flags=PAUSED, replication_offset=100))
    shard, epoch = stage.view.myself.shard_id, stage.view.nodes[A].config_epoch
    record = ShardRecord(shard, epoch, 1, A, StreamPosition("9" * 40, 100), is_closed=False, is_saved=False)
    header = stage.header(A, message_flags=flags, replication_offset=offset)
    stage.receive(A, Module(header, MODULE_ID, REPORT, f"{record} ".encode()))
    assert stage.view.records[shard] == record
    for voter in (B, C):
        stage.receive(voter, FailoverAuthAck(stage.header(voter)))
    assert stage.view.myself.is_primary == goes_on

"""A manual failover must not succeed after its deadline, when the primary accepts writes again."""

from __future__ import annotations

from shoal.cluster import events as ev
from shoal.cluster.bus.messages import FailoverAuthRequest, MessageFlag
from tests.cluster.stage import A, B, C, D, Stage


def asking_for_votes() -> Stage:
    """D is in a manual failover, has caught up with A, and has requested votes in epoch 6."""
    stage = Stage(D, node_timeout_ms=15_000)
    stage.step(ev.ReplicationProgress(0, primary_link_up=True, primary_last_seen_ms=stage.now_ms))
    assert stage.ask(ev.Failover()) == "OK"
    paused = MessageFlag.PAUSED | MessageFlag.EXT_DATA
    stage.receive(A, stage.ping(A, replication_offset=0, message_flags=paused))
    assert stage.sent(FailoverAuthRequest)
    return stage


def test_votes_in_time_win() -> None:
    stage = asking_for_votes()
    stage.votes(B, epoch=6)
    stage.votes(C, epoch=6)
    assert stage.view.myself.is_primary


def test_votes_read_after_the_process_was_suspended_do_not_win() -> None:
    stage = asking_for_votes()
    stage.now_ms += 6000
    stage.votes(B, epoch=6)
    stage.votes(C, epoch=6)
    assert stage.view.myself.is_replica

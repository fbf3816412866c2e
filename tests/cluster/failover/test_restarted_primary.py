"""A restarted primary serves only after a majority of real voters has checked its claim."""

from __future__ import annotations

from dataclasses import replace

import pytest

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import Extensions, MessageFlag, MessageType, NodeFlag, Ping, Update
from shoal.cluster.slot_sets import NO_SLOTS
from tests.cluster.bitmaps import slots_to_bitmap
from tests.cluster.stage import STANDARD, A, B, C, D, E, F, Stage, member

SHOAL = MessageFlag.EXT_DATA | MessageFlag.TRACKS_DATA_AGE
ALL_OF_A = slots_to_bitmap(range(5461))


def restart(me: str = A, members: tuple = STANDARD, **settings: object) -> Stage:
    """All peers accept its connections, and none has sent a packet. No node times out in these tests."""
    stage = Stage(me, members, connected=False, node_timeout_ms=15_000, **settings)
    for connect in stage.emitted(fx.Connect):
        stage.step(ev.LinkConnected(connect.link))
    return stage


def answer(stage: Stage, node: str, **header: object) -> None:
    """Let a member ping the restarted node, and answer its ping."""
    stage.receive(node, stage.ping(node, **header), inbound=True)
    stage.receive(node, stage.ping(node, MessageType.PONG, **header))


def serves_soon(stage: Stage) -> bool:
    stage.wait(3000)
    return stage.view.state_ok


@pytest.mark.parametrize("flags", [SHOAL, MessageFlag.EXT_DATA], ids=["Shoal", "another server"])
@pytest.mark.parametrize("fast_failover", ["auto", "no"])
@pytest.mark.parametrize("members", [STANDARD, STANDARD[:3]], ids=["with replicas", "without"])
def test_a_voter_counts_only_once_it_shows_that_it_knows_us(flags, fast_failover, members) -> None:
    stage = restart(A, members, fast_failover=fast_failover)
    stage.receive(B, stage.ping(B, MessageType.PONG, message_flags=flags))
    assert not serves_soon(stage)
    stage.receive(B, stage.ping(B, message_flags=flags), inbound=True)
    assert serves_soon(stage)


@pytest.mark.parametrize(("flags", "counts"), [(SHOAL, True), (MessageFlag.EXT_DATA, False)])
def test_only_the_extensions_of_shoal_show_that_without_a_link_to_us(flags, counts) -> None:
    stage = restart()
    header = stage.header(B, message_flags=flags)
    stage.receive(B, Ping(MessageType.PONG, header, (), Extensions(shard_id=B)))
    assert serves_soon(stage) == counts


def test_a_drained_voter_counts_only_if_all_nodes_answer() -> None:
    stage = restart(A, (*STANDARD[:2], member(D, A)), require_full_coverage=False)
    answer(stage, B, slots=NO_SLOTS)
    assert not serves_soon(stage)
    answer(stage, D)
    assert serves_soon(stage)


def test_a_voter_that_turns_out_to_be_replaced_stops_counting() -> None:
    stage = restart(A, (*STANDARD[:4], member(E, B)))
    answer(stage, B)
    stage.receive(B, stage.ping(B, replica_of=E, flags=NodeFlag.REPLICA, config_epoch=5), inbound=True)
    assert not serves_soon(stage)
    answer(stage, E, replica_of=None, flags=NodeFlag.PRIMARY, config_epoch=5)
    assert serves_soon(stage)


def test_a_successor_that_we_have_not_met_keeps_us_from_serving() -> None:
    """That must last when the objections end, because their senders may stop."""
    stage = restart()
    answer(stage, B)
    stage.receive(B, Update(stage.header(B), 5, F, ALL_OF_A), inbound=True)
    assert not stage.view.myself.owns_slots
    assert stage.view.slot_owner[0] is stage.view.nodes[F]


def test_a_member_names_every_new_owner_even_before_it_can_connect() -> None:
    stage = Stage(B, (*STANDARD[:3], replace(member(D), slots=())), connected=False)
    stage.receive(C, stage.ping(C, config_epoch=4, slots=slots_to_bitmap([0, *range(10923, 16384)])))
    stage.receive(D, stage.ping(D, config_epoch=5, slots=slots_to_bitmap(range(1, 5461))))
    stage.receive(A, stage.ping(A), inbound=True)
    assert {update.node for update in stage.sent(Update)} == {C, D}


def test_a_primary_that_loses_some_slots_at_its_start_asks_about_the_others() -> None:
    stage = restart()
    stage.wait(100)
    stage.receive(B, Update(stage.header(B), 5, C, slots_to_bitmap([0, *range(10923, 16384)])), inbound=True)
    assert stage.sent(Ping, to=B)

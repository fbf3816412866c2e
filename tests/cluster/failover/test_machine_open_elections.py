"""How a node keeps track of open elections, from late packets and from the records of its peers."""

import pytest

from shoal.cluster import events as ev
from shoal.cluster.bus.messages import FailoverAuthAck, FailoverAuthRequest, MessageFlag, MessageType, Module
from shoal.cluster.state.handoff_state import Handoff
from shoal.cluster.state.handoff_state import Stage as HandoffStage
from shoal.cluster.state.health import MODULE_ID, MessageKind
from tests.cluster.stage import STANDARD, A, B, C, D, E, F, Stage, member


def receive_record(stage: Stage, payload: str) -> None:
    stage.receive(C, Module(stage.header(C), MODULE_ID, MessageKind.MAY_HAVE_WON, payload.encode()))


def hear_and_lose(stage: Stage, node: str) -> None:
    """Deliver a ping of epoch 5 on the node's own link, and close that link."""
    stage.receive(node, stage.ping(node, current_epoch=5), inbound=True)
    stage.step(ev.LinkClosed(stage.view.nodes[node].inbound_link))


def test_a_late_reply_to_a_cancellation_does_not_close_the_next_attempt() -> None:
    """The stop was aborted. The reply and the new request travel on different links."""
    stage = Stage(B)
    request = FailoverAuthRequest(stage.ping(D).header)
    stage.receive(D, request, inbound=True)
    stage.step(ev.AboutToStop(within_ms=0))
    stage.receive(D, request, inbound=True)
    link = stage.view.nodes[D].link
    assert link is not None
    while not link.has_all_replies:
        stage.receive(D, stage.ping(D, MessageType.PONG))
    assert stage.machine.has_open_elections(stage.now_ms)


@pytest.mark.parametrize(
    "payload",
    ["", F, f"{F} {A} {A}", f"{F} {A} {A} 5", f"no-id {A} 5", f"{C} {A} 5", f"{B} {A} 5", f"{F} {F} 5"],
)
def test_a_record_must_name_a_replica_its_primary_and_an_epoch(payload: str) -> None:
    stage = Stage(B)
    receive_record(stage, payload)
    assert len(stage.view.nodes) == 5
    assert not any(node.may_have_won for node in stage.view.nodes.values())


@pytest.mark.parametrize("is_forgotten", [False, True], ids=["heard", "forgotten"])
def test_an_ignored_record_introduces_no_primary(is_forgotten: bool) -> None:
    """The sender may have been down while that primary was removed."""
    stage = Stage(B)
    hear_and_lose(stage, D)
    if is_forgotten:
        stage.ask(ev.Forget(D))
    receive_record(stage, f"{D} {F} 5")
    assert F not in stage.view.nodes


@pytest.mark.parametrize(("epoch", "is_saved"), [(5, False), (6, True)])
def test_only_a_packet_from_after_the_request_outdates_a_record(epoch: int, is_saved: bool) -> None:
    stage = Stage(B)
    hear_and_lose(stage, D)
    receive_record(stage, f"{D} {A} {epoch}")
    assert stage.view.nodes[D].may_have_won == is_saved


def test_the_record_of_a_linked_candidate_is_saved_only_at_a_stop() -> None:
    """Otherwise simultaneous elections would cancel each other."""
    stage = Stage(B)
    stage.receive(D, stage.ping(D), inbound=True)
    receive_record(stage, f"{D} {A} 6")
    assert not stage.view.nodes[D].may_have_won
    stage.step(ev.Stopping(is_in_script=False))
    assert stage.machine.saved().possible_winners == {D}


def test_the_reply_to_a_ping_from_before_a_record_does_not_end_it() -> None:
    stage = Stage(B)
    candidate = stage.view.nodes[D]
    stage.wait(700)
    assert candidate.ping_sent_ms
    receive_record(stage, f"{D} {A} 6")
    stage.pongs(D)
    assert candidate.may_have_won
    stage.pongs(D)
    assert not candidate.may_have_won


def test_the_reply_of_a_candidate_that_does_not_know_us_does_not_end_a_record() -> None:
    stage = Stage(B)
    candidate = stage.view.nodes[D]
    assert candidate.link is not None
    candidate.link.peer_knows_us = False
    receive_record(stage, f"{D} {A} 6")
    stage.receive(D, stage.ping(D, MessageType.PONG, message_flags=MessageFlag.TRACKS_DATA_AGE))
    assert candidate.may_have_won


def defer_request() -> Stage:
    """Let E ask for our vote, while its sibling D may win with a request that we have missed."""
    stage = Stage(B)
    stage.receive(D, stage.ping(D), inbound=True)
    receive_record(stage, f"{D} {A} 6")
    stage.fails(A, by=C)
    stage.request(E, 7)
    assert not stage.sent(FailoverAuthAck)
    return stage


def test_a_sibling_gets_our_vote_once_a_request_that_we_have_missed_is_cancelled() -> None:
    stage = defer_request()
    stage.pongs(D)
    assert stage.sent(FailoverAuthAck, to=E)
    stage.request(E, 8)
    assert stage.sent(FailoverAuthAck, to=E)


def test_a_deferred_request_is_denied_if_the_rival_has_won() -> None:
    stage = defer_request()
    old = stage.header(A)
    win = stage.ping(D, MessageType.PONG, flags=old.flags, replica_of=None, slots=old.slots, config_epoch=6)
    stage.receive(D, win)
    assert stage.view.nodes[D].owns_slots
    assert stage.view.last_vote_epoch < 7


def test_a_stopping_node_grants_no_deferred_request() -> None:
    stage = defer_request()
    stage.step(ev.AboutToStop(within_ms=2000))
    for _ in range(2):
        stage.pongs(D)
    assert not stage.view.nodes[D].requested_votes_ms
    assert stage.view.last_vote_epoch < 7


def receive_claims(stage: Stage, payload: str) -> None:
    stage.receive(C, Module(stage.header(C), MODULE_ID, MessageKind.CLAIMS, payload.encode()))


def test_relayed_claims_promote_a_replica_and_introduce_an_owner() -> None:
    stage = Stage(B)
    receive_claims(stage, f"{D} 6 0-9:20-29\n{F} 7 10-19")
    assert stage.view.nodes[D].slot_ranges() == ((0, 9), (20, 29))
    assert stage.view.nodes[F].slot_ranges() == ((10, 19),)


@pytest.mark.parametrize(
    "payload",
    [F, "no-id 6 0-9", f"{F} 6 0-16384", f"{F} {2**64} 0-9", f"{F} 6 é", f"{B} 6 0-9", f"{D} 2 16383-16383"],
)
def test_a_malformed_or_outdated_relayed_claim_changes_nothing(payload: str) -> None:
    stage = Stage(B)
    before = stage.machine.saved()
    receive_claims(stage, payload)
    assert stage.machine.saved() == before


@pytest.mark.parametrize(
    "event",
    [ev.SetSlotMigrating(6000, F), ev.SaveHandoff(Handoff("1" * 40, HandoffStage.LEAVING, 1 << 6000, F, F))],
    ids=["key by key", "atomic"],
)
def test_the_claims_and_records_precede_the_first_slots_of_a_primary(event: ev.Event) -> None:
    """It may stop before it reads the replies to its first claim."""
    stage = Stage(B, (*STANDARD, member(F)))
    stage.request(D, 6)
    stage.step(event)
    claims, record = stage.sent(Module, to=F)
    assert claims.payload.decode() == f"{A} 1 0-5460\n{C} 3 10923-16383"
    assert record.payload.decode() == f"{D} {A} 6"

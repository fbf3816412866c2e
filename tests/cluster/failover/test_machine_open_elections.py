"""How a node keeps track of open elections, from late packets and from the records of its peers."""

import pytest

from shoal.cluster import events as ev
from shoal.cluster.bus.messages import FailoverAuthRequest, MessageType, Module
from shoal.cluster.state.health import MODULE_ID, MessageKind
from tests.cluster.stage import A, B, C, D, F, Stage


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


@pytest.mark.parametrize("payload", ["", F, f"{F} {A} {A}", f"no-id {A}", f"{C} {A}", f"{B} {A}", f"{A} {A}"])
def test_a_record_must_name_a_replica_and_its_primary(payload: str) -> None:
    stage = Stage(B)
    stage.receive(C, Module(stage.header(C), MODULE_ID, MessageKind.MAY_HAVE_WON, payload.encode()))
    assert len(stage.view.nodes) == 5
    assert not any(node.may_have_won for node in stage.view.nodes.values())


@pytest.mark.parametrize("is_forgotten", [False, True], ids=["heard", "forgotten"])
def test_an_ignored_record_introduces_no_primary(is_forgotten: bool) -> None:
    """The sender may have been down while that primary was removed."""
    stage = Stage(B)
    stage.wait(10)
    stage.pongs(D)
    if is_forgotten:
        stage.ask(ev.Forget(D))
    stage.receive(C, Module(stage.header(C), MODULE_ID, MessageKind.MAY_HAVE_WON, f"{D} {F}".encode()))
    assert F not in stage.view.nodes

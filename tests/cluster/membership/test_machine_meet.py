"""MEET is repeated until the other side knows us as well."""

from __future__ import annotations

import pytest

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import Message, MessageType, Ping
from shoal.cluster.packets import MAX_HANDSHAKES
from tests.cluster.stage import STANDARD, A, F, Stage, member
from tests.cluster.world import ClusterWorld, Host


def meeting() -> Stage:
    """A has sent MEET to F, and F has replied."""
    stage = Stage(A)
    stage.members = {node.id: node for node in (*STANDARD, member(F))}
    assert stage.ask(ev.Meet("10.0.0.6", 7000)) == "OK"
    link = stage.emitted(fx.Connect)[0].link
    stage.step(ev.LinkConnected(link))
    assert meets(stage) == 1
    answer = stage.ping(F, MessageType.PONG)
    stage.step(ev.MessageReceived(link, answer, "10.0.0.6", "10.0.0.1"))
    assert F in stage.view.nodes
    return stage


def meets(stage: Stage) -> int:
    return [ping.kind for ping in stage.sent(Ping)].count(MessageType.MEET)


def count_meets(stage: Stage, duration_ms: int) -> int:
    """Advance the clock while all nodes reply. Returns the number of MEETs sent."""
    count = 0
    for _ in range(duration_ms // 100):
        stage.wait(100)
        count += meets(stage)
        stage.pongs(*(node.id for node in stage.view.others() if node.connected))
    return count


def test_meet_is_repeated_until_a_node_shows_that_it_knows_us() -> None:
    stage = meeting()
    assert count_meets(stage, 1900) == 0
    assert count_meets(stage, 4000) == 2


def test_an_unsolicited_pong_stops_the_meets() -> None:
    stage = meeting()
    stage.receive(F, stage.ping(F, MessageType.PONG), inbound=True)
    assert count_meets(stage, 5000) == 0


def test_a_ping_during_the_handshake_does_not_stop_the_meets() -> None:
    stage = meeting()
    stage.receive(F, stage.ping(F, MessageType.MEET), inbound=True)
    stage.receive(F, stage.ping(F, MessageType.PING), inbound=True)
    assert count_meets(stage, 2200) == 1


@pytest.mark.parametrize(("last_ping_ms", "expected"), [(500, 1), (2500, 0)])
def test_a_lowered_node_timeout_repeats_meet_only_if_the_last_ping_may_be_part_of_a_handshake(
    last_ping_ms: int, expected: int
) -> None:
    """Valkey drops its link after a MEET from a known node, and refuses CLUSTER FAILOVER without one."""
    stage = meeting()
    set_node_timeout(stage, 15_000)
    assert count_meets(stage, last_ping_ms) == 0
    stage.receive(F, stage.ping(F, MessageType.PING), inbound=True)
    assert count_meets(stage, 3000 - last_ping_ms) == 0
    set_node_timeout(stage, 1000)
    assert count_meets(stage, 1000) == expected


def set_node_timeout(stage: Stage, timeout_ms: int) -> None:
    stage.machine.settings.node_timeout_ms = timeout_ms
    stage.step(ev.SettingsChanged())


def test_a_node_that_gave_up_on_us_still_becomes_a_member() -> None:
    world = ClusterWorld()
    first, second = world.host(), world.host()

    def answers_are_lost(source: Host, target: Host, message: Message) -> bool:
        return source is first and isinstance(message, Ping) and message.kind is MessageType.PONG

    world.drop = answers_are_lost
    second.ask(ev.Meet(first.ip, 7000))
    world.run(1300)
    assert second.id in first.view.nodes and list(second.view.nodes) == [second.id]
    world.drop = lambda source, target, message: False
    world.until(lambda: first.id in second.view.nodes, limit_ms=5000)


def test_a_flood_of_meets_starts_a_limited_number_of_handshakes() -> None:
    stage = Stage(A)
    stage.members = {F: member(F)}
    for bus_port in range(1, MAX_HANDSHAKES + 10):
        meet = stage.ping(F, MessageType.MEET, bus_port=bus_port)
        stage.step(ev.MessageReceived(-100, meet, "10.0.0.6", "10.0.0.1"))
    assert sum(node.handshake for node in stage.view.others()) == MAX_HANDSHAKES

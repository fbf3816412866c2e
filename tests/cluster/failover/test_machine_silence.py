"""A primary that restarted empty must become reachable again when its silence ends."""

from __future__ import annotations

from shoal.cluster import effects as fx
from tests.cluster.stage import A, B, Stage


def test_links_with_unanswered_pings_are_closed_when_the_silence_ends() -> None:
    stage = Stage(A, keys={})
    stage.receive(B, stage.ping(B))
    assert stage.view.awaiting_failover
    inbound = [link for link in stage.view.links if link < 0]
    stage.wait(5000)
    assert not stage.view.awaiting_failover
    assert inbound
    assert [close.link for close in stage.emitted(fx.CloseLink)] == inbound
    assert not [link for link in stage.view.links if link < 0]

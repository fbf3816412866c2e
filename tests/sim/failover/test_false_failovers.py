"""A short run of `python -m tests.sim.false_failovers`, and controls which show that it can fail."""

import pytest

from shoal.cluster.events import LinkClosed
from shoal.node.runtime.network.heartbeat import Heartbeat
from tests.sim.checkers import Violation
from tests.sim.false_failovers import Disturbances
from tests.sim.nodes import bus

NODE_TIMEOUT_MS = 1000


def test_disturbances_cause_no_failover():
    disturbances = Disturbances(0, NODE_TIMEOUT_MS)
    disturbances.run(40)
    assert len(disturbances.counts) == 4


def test_silence_beyond_the_node_timeout_is_found():
    with pytest.raises(Violation, match="false failure"):
        Disturbances(0, NODE_TIMEOUT_MS, longest_share=3).run(200)


def test_a_missing_heartbeat_is_found(monkeypatch):
    monkeypatch.setattr(Heartbeat, "beat", lambda self, busy_seconds: None)
    with pytest.raises(Violation, match=r"false failure.*slow commands"):
        Disturbances(0, NODE_TIMEOUT_MS).run(200)


def test_mistaking_a_reset_for_a_refusal_is_found(monkeypatch):
    monkeypatch.setattr(bus, "LinkClosed", lambda link, refused: LinkClosed(link, refused=True))
    with pytest.raises(Violation, match="false failure"):
        Disturbances(0, NODE_TIMEOUT_MS).run(200)

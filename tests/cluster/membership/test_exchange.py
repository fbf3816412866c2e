"""How often a node repeats the requests that its peers have not answered."""

from __future__ import annotations

import pytest

from shoal.cluster.bus.messages import Module
from shoal.cluster.layout import desired_states, statuses
from shoal.cluster.settings import Layout
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.markers import Term
from tests.cluster.stage import STANDARD, A, Stage, member

SECONDS = 12


@pytest.mark.parametrize("extra_nodes", [10, 50])
def test_the_retries_of_a_node_do_not_grow_with_the_cluster(extra_nodes):
    replicas = [member(f"f{number:039x}", A) for number in range(1, extra_nodes + 1)]
    stage = Stage(A, (*STANDARD, *replicas), node_timeout_ms=60_000)
    stage.view.desired_state = DesiredState(Term(1, A), A, Layout(3, 1))
    stage.wait(1000)
    stage.wait(SECONDS * 1000)
    for subject in (desired_states, statuses):
        retries = [packet for packet in stage.sent(Module) if packet.module == subject.MODULE_ID]
        assert 0 < len(retries) <= 10 * SECONDS

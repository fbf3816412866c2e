"""When a node repeats its requests and reports."""

from __future__ import annotations

import pytest

from shoal.cluster.bus.messages import Module
from shoal.cluster.events import HealthChanged
from shoal.cluster.layout import desired_states, statuses
from shoal.cluster.settings import Layout
from shoal.cluster.state import health
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.markers import Term
from tests.cluster.stage import STANDARD, A, B, D, Stage, member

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


def test_a_node_that_has_left_the_shard_learns_that_a_fault_has_ended():
    stage = Stage(A, STANDARD[:4], node_timeout_ms=60_000)

    def reported(state):
        stage.step(HealthChanged(state))
        stage.wait(500)
        packets = [packet for packet in stage.sent(Module) if packet.module == health.MODULE_ID]
        return [health.HealthReport.decode(packet.payload).health for packet in packets]

    assert reported(health.Health.DISK_ERROR) == [health.Health.DISK_ERROR]
    nodes = stage.view.nodes
    stage.view.make_replica(nodes[D], nodes[B])
    nodes[D].shard_id = nodes[B].shard_id
    assert reported(health.Health.OK) == [health.Health.OK]

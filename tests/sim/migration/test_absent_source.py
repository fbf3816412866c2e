"""A source that has missed the target's claim learns of it before the slots can move on."""

import pytest

from shoal.cluster.state.handoff_state import Stage
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.state.effects import SendToPeer
from tests.sim.conditions.asking import run_remedy
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import BUS_PORT
from tests.sim.nodes.tool import run_tool


def lose_source_after_grant(slot_counts=()):
    """Return a cluster whose target has claimed the slots and deleted the key, while the source is down."""
    cluster = Move(slot_counts=slot_counts, appendonly=True, cluster_require_full_coverage=False)
    source, target = cluster.source, cluster.target

    def cut_bus(node, step):
        if isinstance(step, SendToPeer) and protocol.FAILOVER_GRANTED in step.data:
            cluster.network.cut([source.host], [node.host for node in cluster.nodes[1:]], BUS_PORT)

    source.before_step = cut_bus
    cluster.start()
    cluster.run_until(lambda: target.view.myself.slot_bits & 1, "the target claims the slots", every_ms=1)
    source.kill()
    assert [handoff.stage for handoff in source.view.handoffs.values()] == [Stage.LEAVING]
    cluster.network.heal()
    cluster.run(3 * NODE_TIMEOUT_MS)
    assert cluster.ask(target, "DEL", KEY) == 1
    return cluster, source, target, cluster.nodes[2]


def move_on(cluster, target, third):
    cluster.ask_all(target, [("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE", third.id)])
    cluster.run(3 * NODE_TIMEOUT_MS)


def test_a_returning_source_keeps_no_key_that_a_repair_could_bring_back():
    cluster, source, target, third = lose_source_after_grant()
    move_on(cluster, target, third)
    source.start()
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert not len(source.server.keyspace)
    move_on(cluster, target, third)
    assert cluster.owner_of(0) is third


@pytest.mark.parametrize(
    ("slot_counts", "commands"), [((), 2), ((10, 8000, 8374), 1)], ids=["some slots", "its last slots"]
)
def test_the_commands_of_why_end_the_wait_for_a_source_that_is_gone(slot_counts, commands):
    """The first command gives up the slots that it still has, if any. The last one removes it."""
    cluster, _, target, third = lose_source_after_grant(slot_counts)
    for _ in range(commands):
        assert run_remedy(cluster, target) == 0
        cluster.run(NODE_TIMEOUT_MS)
    assert run_tool(cluster, "check", first=target)[0] == 0
    move_on(cluster, target, third)
    assert cluster.owner_of(0) is third

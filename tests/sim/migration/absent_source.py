"""Steps that leave a source without the target's claim of slots 0 to 9."""

from shoal.cluster.state.handoff_state import Stage
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.state.effects import SendToPeer
from tests.sim.migration.move import TAG
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import BUS_PORT

COUNTER = f"{TAG}counter"
MIGRATE_TO = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE")


def lose_source_after_grant(cluster, source, target, with_it=()):
    """Start the move, and kill the source before it hears of the claim. It takes writes up to its pause."""

    def cut_bus(node, step):
        if isinstance(step, SendToPeer) and protocol.FAILOVER_GRANTED in step.data:
            others = [each.host for each in cluster.nodes if each is not source]
            cluster.network.cut([source.host], others, BUS_PORT)

    source.before_step = cut_bus
    cluster.ask(source, *MIGRATE_TO, target.id)
    while not source.view.handoffs:
        cluster.connect(source).send(("INCR", COUNTER))
        cluster.run(1)
    cluster.run_until(lambda: target.view.myself.slot_bits & 1, "the target claims the slots", every_ms=1)
    for node in (source, *with_it):
        node.kill()
    assert [handoff.stage for handoff in source.view.handoffs.values()] == [Stage.LEAVING]
    cluster.network.heal()
    cluster.run(4 * NODE_TIMEOUT_MS)


def move_on(cluster, owner, target):
    """Ask for another move of the slots, which may be refused."""
    cluster.ask_all(owner, [(*MIGRATE_TO, target.id)])
    cluster.run(3 * NODE_TIMEOUT_MS)

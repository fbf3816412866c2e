"""A target that has lost its AOF does not claim the slots that it had accepted."""

import pytest

from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.handoff_state import Stage
from tests.sim.nodes.cluster import Cluster, tag_of


@pytest.mark.parametrize("loses_aof", [False, True])
def test_the_keys_survive_a_restart_of_a_new_shard_before_its_claim(loses_aof):
    directives = {"appendonly": True, "cluster_fast_failover": "no"}
    cluster = Cluster(0, (1, 0, 0, 0), slot_counts=(0, 2, 1, SLOT_COUNT - 3), **directives)
    target, _, source, *_ = cluster.nodes
    cluster.ask(source, "SET", tag_of(0), "value")
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)

    def has_accepted():
        return any(handoff.stage is Stage.ACCEPTED for handoff in target.view.handoffs.values())

    cluster.run_until(has_accepted, "the target has the grant", every_ms=1)
    assert not target.view.myself.owns_slots
    target.kill()
    if loses_aof:
        target.storage.erase(keep=[target.nodes_conf.NAME])
    target.start()
    cluster.run_until(lambda: not source.view.handoffs, "the migration has ended")
    cluster.run_until(cluster.is_settled, "the nodes agree")
    owner = source if loses_aof else target
    assert cluster.ask(owner, "EXISTS", tag_of(0)) == 1

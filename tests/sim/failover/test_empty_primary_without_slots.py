"""An empty primary stops waiting for a takeover if its shard has no slots left."""

from shoal.cluster.slots import SLOT_COUNT
from tests.sim.nodes.cluster import Cluster, tag_of


def test_it_rejoins_although_its_replica_has_a_greater_offset():
    directives = {"cluster_allow_replica_migration": False, "cluster_fast_failover": "no"}
    cluster = Cluster(0, (1, 0, 0), slot_counts=(1, 1, SLOT_COUNT - 2), **directives)
    primary, _, target, _ = cluster.nodes
    cluster.ask_all(primary, [("SET", tag_of(0), "moved"), ("DEL", tag_of(0)), ("WAIT", 1, 0)])
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", primary.id)
    primary.kill()
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "NODE", target.id)
    cluster.run(50)
    primary.start()
    cluster.run(200)
    assert primary.view.feigns_failure
    cluster.run_until(lambda: not primary.view.feigns_failure, "it stops waiting")
    cluster.run_until(cluster.is_settled, "the nodes agree")

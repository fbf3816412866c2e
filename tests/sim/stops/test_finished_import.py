"""A target that finishes an import while it is stopping tells its replicas after its restart."""

from shoal.cluster.state.handoff_state import Stage
from tests.sim.nodes.cluster import Cluster, tag_of


def test_the_replica_drops_a_handoff_that_ended_during_the_shutdown():
    cluster = Cluster(
        0,
        (0, 1, 0),
        save=((3600, 1),),
        shutdown_timeout=1,
        cluster_fast_failover="no",
        cluster_node_timeout=5000,
    )
    (source,) = cluster.shards[0]
    target, replica = cluster.shards[1]
    cluster.ask(source, "SET", tag_of(0), "value")
    cluster.ask(target, "CLUSTER", "MIGRATION", "IMPORT", 0, 0)

    def has_accepted():
        return any(handoff.stage is Stage.ACCEPTED for handoff in target.view.handoffs.values())

    cluster.run_until(has_accepted, "the target accepts", every_ms=1)
    cluster.run_until(lambda: target.view.slot_owner[0] is target.view.myself, "it claims", every_ms=1)
    target.terminate()
    cluster.run_until(lambda: not target.is_alive, "the target exits", every_ms=1)
    assert replica.view.handoffs and not target.view.handoffs
    target.start()
    cluster.run(500)
    cluster.run_until(cluster.is_settled, "the replica has no handoff", patience_ms=5000)
    assert cluster.ask(target, "GET", tag_of(0)) == "value"

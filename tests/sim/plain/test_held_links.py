"""A primary hands a command back if holding it would harm the clients of its link."""

import pytest

from tests.sim.durable.durable_shard import shut_down
from tests.sim.nodes.node import BUS_PORT
from tests.sim.plain.plain_cluster import PlainCluster


@pytest.mark.parametrize("pop", ["LPOP jobs", "XREADGROUP GROUP g c STREAMS s >"])
@pytest.mark.parametrize("outage_ms", [50, 30_000])
def test_a_pop_that_lacks_replicas_does_not_hold_up_reads(pop, outage_ms):
    cluster = PlainCluster(cluster_durable_replicas=1)
    poller, worker, reader = cluster.plain(1), cluster.plain(1), cluster.plain(1)
    assert reader("RPUSH", "jobs", "first") == 1
    cluster.shards[1][1].kill()
    cluster.run(outage_ms)
    poller.send(*pop.split())
    worker.send("BLPOP", "jobs", 0)
    cluster.run(50)
    assert reader("LLEN", "jobs") == 1
    assert poller.receive().startswith("NOREPLICAS")
    cluster.shards[1][1].start()
    assert worker.receive() == ["jobs", "first"]


def test_a_first_write_that_waits_for_the_voters_does_not_hold_up_reads():
    cluster = PlainCluster(appendonly=True, cluster_node_timeout=10_000)
    primary = cluster.shards[1][0]
    shut_down(cluster, primary)
    primary.start()
    cluster.run_until(cluster.is_settled, "it serves")
    voters = [shard[0].host for shard in cluster.shards if shard[0] is not primary]
    cluster.network.cut([primary.host], voters, BUS_PORT)
    writer, reader = cluster.plain(1), cluster.plain(1)
    writer.send("RPUSH", "jobs", "first")
    cluster.run(50)
    assert reader("LLEN", "jobs") == 0
    cluster.network.heal()
    assert writer.receive() == 1

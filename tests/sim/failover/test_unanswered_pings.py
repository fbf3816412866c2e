"""A primary with overdue PONGs is not marked FAIL just because it briefly reports the cluster as down."""

import pytest

from tests.sim.failover.unfit_primary import logged
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.gray_faults import break_link
from tests.sim.nodes.node import BUS_PORT

TIMEOUT_MS = 3000


def start(seed, replica_counts):
    cluster = Cluster(seed, replica_counts, appendonly=True, cluster_node_timeout=TIMEOUT_MS)
    cluster.run(4000 + 317 * seed)  # varies the phase of the pings
    return cluster, cluster.shards[0][0]


def test_a_primary_with_a_closed_bus_port_stays_after_an_outage_of_another_shard():
    cluster, primary = start(0, (1, 1, 0, 0, 0))
    for peer in cluster.nodes:
        if peer is not primary:
            break_link(peer, primary, BUS_PORT, one_way=True, refuses=True)
    cluster.run(3 * TIMEOUT_MS)
    other = cluster.shards[-1][0]
    other.pause()
    cluster.run(2 * TIMEOUT_MS)
    assert not primary.view.state_ok
    other.resume()
    cluster.run(3 * TIMEOUT_MS)
    assert not logged(cluster, f"Marking node {primary.id}")


@pytest.mark.parametrize("seed", range(4))
def test_a_primary_that_freezes_and_reboots_within_the_node_timeout_is_not_marked_as_failed(seed):
    cluster, primary = start(seed, (0, 0, 0))
    primary.pause()
    cluster.run(2400)
    primary.kill(loses_power=True)
    cluster.run(300)
    primary.start()
    cluster.run(3 * TIMEOUT_MS)
    assert not logged(cluster, f"Marking node {primary.id}")

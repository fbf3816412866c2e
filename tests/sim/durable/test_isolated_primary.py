"""A durable primary that reaches the voters, but too few of its replicas, is replaced by them."""

import pytest

from shoal.cluster.settings import Layout
from tests.sim.conditions.clusters import filled
from tests.sim.durable.durable_shard import KEY, cut_replication, durable_cluster, send
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, tag_of
from tests.sim.nodes.gray_faults import break_link

PATIENCE_MS = 5 * NODE_TIMEOUT_MS


def await_successor(cluster, primary, replicas):
    cluster.run_until(lambda: primary.view.myself.is_replica, "it is replaced", patience_ms=PATIENCE_MS)
    (successor,) = (node for node in replicas if node.server.is_primary)
    cluster.run(NODE_TIMEOUT_MS)
    return successor


def assert_no_election(cluster, nodes):
    def terms_and_epochs():
        return [(node.view.promised_term, node.view.current_epoch) for node in nodes]

    before = terms_and_epochs()
    cluster.run(2 * PATIENCE_MS)
    assert terms_and_epochs() == before


@pytest.mark.parametrize("one_way", [False, True])
def test_the_replica_with_every_write_takes_over_and_stays(one_way):
    cluster, primary, ahead, behind = durable_cluster()
    cut_replication(cluster, primary, behind)
    cluster.ask(primary, "SET", KEY, "confirmed")
    for replica in (ahead, behind):
        break_link(primary, replica, one_way=one_way)
    writer = send(cluster, primary, ("SET", KEY, "unconfirmed"))
    assert await_successor(cluster, primary, [ahead, behind]) is ahead
    assert cluster.ask(ahead, "GETSET", KEY, "after") == "confirmed"
    assert writer.replies == []
    assert_no_election(cluster, [primary, ahead, behind])


@pytest.mark.parametrize("spares", [0, 1])
def test_a_self_managing_shard_serves_again(spares):
    fleet = filled(Layout(2, 2), spares, cluster_durable_replicas=1)
    primary = fleet.owner_of(0)
    replicas = [node for node in fleet.nodes if node.view.myself.shard_primary.id == primary.id]
    repairs = [break_link(primary, node) for node in replicas if node is not primary]
    fleet.run(PATIENCE_MS)
    assert fleet.ask(fleet.owner_of(0), "GETSET", tag_of(0), "after") == "value"
    for repair in repairs:
        repair()
    assert fleet.settle().ask(fleet.owner_of(0), "GET", tag_of(0)) == "after"


@pytest.mark.parametrize(("replicas", "cut"), [(2, 1), (3, 2), (1, 1)])
def test_no_election_starts_if_the_primary_can_confirm_writes_or_a_successor_could_not(replicas, cut):
    cluster, primary, *others = durable_cluster(replicas)
    for replica in others[:cut]:
        break_link(primary, replica)
    assert_no_election(cluster, [primary, *others])


def test_replicas_that_reach_no_majority_propose_no_term():
    cluster, primary, *replicas = durable_cluster()
    others = [node.host for node in cluster.nodes if node not in replicas]
    cluster.network.cut([node.host for node in replicas], others)
    assert_no_election(cluster, [primary, *replicas])

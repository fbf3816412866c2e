"""The rules warn of what a planned change would break, and of nothing else."""

import pytest

from shoal.cli.diagnosis.plans import new_findings
from shoal.cli.topology import planned
from shoal.cluster.plans import Move
from tests.sim.checkers.diagnosis import poll_of
from tests.sim.nodes.cluster import Cluster


def drain(view, source, target):
    return planned.with_moves(view, [Move(source.id, target.id, tuple(view.find(source.id).slots))])


def causes(before, after):
    return [each.cause for each in new_findings(before, after, {})]


@pytest.mark.parametrize("replicas_vote", [False, True])
def test_only_a_change_that_costs_the_quorum_or_a_last_replica_gets_a_warning(replicas_vote):
    cluster = Cluster(0, (1, 1, 1), cluster_replicas_vote=replicas_vote)
    view = poll_of(cluster.nodes).topology
    (first, replica), (second, other_replica), (third, _) = cluster.shards
    assert causes(view, planned.with_moves(view, [Move(first.id, second.id, (0,))])) == []
    assert causes(view, planned.with_failover(view, replica.id)) == []
    assert causes(view, planned.with_replica(view, replica.id, second.id)) == ["last-copy"]

    two_shards = drain(view, third, first)
    assert causes(view, two_shards) == ([] if replicas_vote else ["too-few-voters"])
    assert causes(two_shards, planned.without_node(two_shards, third.id)) == []

    one_lone = planned.without_node(view, replica.id)
    assert causes(view, one_lone) == ["last-copy"]
    assert causes(one_lone, planned.without_node(one_lone, other_replica.id)) == ["last-copy"]
    assert causes(one_lone, planned.with_node(one_lone, view.find(replica.id))) == []

"""`shoal reshard` and `shoal rebalance`, killed at each step and run again."""

from __future__ import annotations

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.reruns.harness import Invocation, check_converges

both_protocols = pytest.mark.parametrize("protocol", [(), ("--key-by-key",)], ids=["atomic", "key by key"])


def with_keys(cluster: Cluster, *slots: int) -> Cluster:
    for slot in slots:
        cluster.ask(cluster.owner_of(slot), "SET", tag_of(slot), slot)
    return cluster


@pytest.mark.smoke
@both_protocols
def test_a_reshard_of_named_slots_converges(protocol):
    def prepare():
        cluster = with_keys(Cluster(0, (0, 0)), 0, 1)
        return Invocation(
            cluster, "reshard", ["--to", cluster.nodes[1].id, "--ranges", "0-2", "--yes", *protocol]
        )

    cluster = check_converges(prepare)
    assert cluster.ask(cluster.nodes[1], "DBSIZE") == 2

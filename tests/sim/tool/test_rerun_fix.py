"""`shoal fix`, killed at each step and run again."""

from __future__ import annotations

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.tool.reruns import Invocation, check_converges

KEYS = [f"{tag_of(0)}{number}" for number in range(3)]
FORCE = "--fix-with-unreachable-primaries"


def with_keys(*arguments, **directives):
    cluster = Cluster(0, *arguments, **directives)
    cluster.ask_all(cluster.nodes[0], [("SET", key, "value") for key in KEYS])
    return cluster


def interrupted_move(moved=1):
    cluster = with_keys((0, 0))
    source, target = cluster.nodes
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    cluster.ask(source, "MIGRATE", *target.address, "", 0, 1000, "KEYS", *KEYS[:moved])
    return Invocation(cluster, "fix", ["--yes"])


def stray_keys(moved=1):
    cluster = interrupted_move(moved).cluster
    for node in cluster.nodes:
        cluster.ask(node, "CLUSTER", "SETSLOT", 0, "STABLE")
    return Invocation(cluster, "fix", ["--yes", "--force", "--search-multiple-owners"])


def abandoned_move(moved=2):
    """Only the target has kept its mark. It has most keys, and so gets the slot."""
    invocation = interrupted_move(moved)
    invocation.cluster.ask(invocation.cluster.nodes[0], "CLUSTER", "SETSLOT", 0, "STABLE")
    return Invocation(invocation.cluster, "fix", ["--yes", "--force"])


def unowned_slots():
    """One has keys on both nodes, and the others are empty. After an interruption, some look stray."""
    invocation = interrupted_move()
    for node in invocation.cluster.nodes:
        invocation.cluster.ask(node, "CLUSTER", "DELSLOTS", 0, 1, 2, 16382, 16383)
    return Invocation(invocation.cluster, "fix", ["--yes", "--force"])


def lost_voters():
    cluster = with_keys((2,), cluster_replicas_vote=True)
    cluster.run(2000)
    for node in cluster.nodes[:2]:
        node.kill()
    cluster.run(3000)
    return Invocation(cluster, "fix", ["--yes", FORCE])


def lost_shard():
    cluster = with_keys((0, 0, 0), (8190, 8190, 4))
    cluster.nodes[2].kill()
    cluster.run(3000)
    return Invocation(cluster, "fix", ["--yes", FORCE])


@pytest.mark.parametrize(
    "prepare", [interrupted_move, stray_keys, abandoned_move, unowned_slots, lost_voters, lost_shard]
)
def test_a_repair_converges_and_keeps_all_keys(prepare):
    cluster = check_converges(prepare)
    assert cluster.ask(cluster.owner_of(0), "MGET", *KEYS) == ["value"] * len(KEYS)

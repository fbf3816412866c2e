"""A clean stop causes no failover, so a restart moves neither a role nor a vote."""

from functools import partial

import pytest

from tests.sim.durable.durable_shard import SNAPSHOTS
from tests.sim.failover import restarts
from tests.sim.nodes.cluster import Cluster, tag_of

KEY = f"{tag_of(0)}key"
TIMEOUT_MS = 10_000
GAP_MS = 300
CACHE = {"save": ()}
DURABLE = {"appendonly": True, "cluster_durable_replicas": 1}


def start(files=SNAPSHOTS, **directives):
    """Return a cluster that has taken a write in each shard, its primaries and its replicas."""
    cluster = Cluster(1, (1, 1, 1), cluster_node_timeout=TIMEOUT_MS, **files, **directives)
    primaries, replicas = zip(*cluster.shards, strict=True)
    for primary in primaries:
        assert cluster.ask(primary, "FLUSHALL") == "OK"
    assert cluster.ask_all(primaries[0], [("SET", KEY, "old"), ("WAIT", 1, 0)]) == ["OK", 1]
    return cluster, primaries, replicas


stop_in_turn = partial(restarts.stop_in_turn, gap_ms=GAP_MS)


def promoted(replicas):
    return [replica.server.is_primary for replica in replicas]


@pytest.mark.parametrize("files", [SNAPSHOTS, CACHE, DURABLE], ids=["snapshots", "cache", "durable"])
def test_a_stopped_primary_is_replaced_only_after_the_node_timeout(files):
    cluster, primaries, replicas = start(files)
    stop_in_turn(cluster, primaries[0])
    cluster.run(TIMEOUT_MS - 1000)
    assert not replicas[0].server.is_primary
    cluster.run(2000)
    assert replicas[0].server.is_primary


@pytest.mark.parametrize("files", [SNAPSHOTS, CACHE], ids=["snapshots", "cache"])
def test_the_primaries_of_a_stopped_cluster_serve_without_their_replicas(files):
    cluster, primaries, replicas = start(files)
    stop_in_turn(cluster, *primaries)
    assert not any(promoted(replicas))
    stop_in_turn(cluster, *replicas)
    for primary in primaries:
        primary.start()
    first = primaries[0]
    cluster.run_until(lambda: first.view.myself.owns_slots and first.view.state_ok, "it leads again")
    assert cluster.ask(first, "SET", KEY, "new", "GET") == ("old" if files is SNAPSHOTS else None)


def test_a_machine_that_has_restarted_its_nodes_keeps_its_vote():
    cluster, primaries, replicas = start()
    first_machine, second_machine = (primaries[0], replicas[2]), (primaries[1], replicas[0])
    stop_in_turn(cluster, *first_machine)
    for node in first_machine:
        node.start()
    cluster.run_until(cluster.is_settled, "the cluster serves")
    for node in second_machine:
        node.kill()
    cluster.run_until(lambda: replicas[1].server.is_primary, "the other machines elect a successor")


def test_a_killed_primary_is_replaced_at_once_after_a_restart():
    cluster, primaries, replicas = start()
    stop_in_turn(cluster, primaries[0])
    primaries[0].start()
    cluster.run_until(cluster.is_settled, "the cluster serves")
    primaries[0].kill()
    cluster.run(GAP_MS)
    assert replicas[0].server.is_primary


def test_with_yes_each_primary_is_replaced_at_once():
    cluster, primaries, replicas = start(cluster_fast_failover="yes")
    stop_in_turn(cluster, *primaries)
    assert all(promoted(replicas))

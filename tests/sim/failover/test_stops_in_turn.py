"""Fast failovers do not move the majority of an idle cluster that is being stopped."""

from functools import partial

import pytest

from tests.sim.durable.durable_shard import SNAPSHOTS, shut_down
from tests.sim.failover import restarts
from tests.sim.nodes.cluster import Cluster, tag_of

KEY = f"{tag_of(0)}key"
TIMEOUT_MS = 10_000
GAP_MS = 300


def start(shards=3, files=SNAPSHOTS, **directives):
    """Return a cluster that has taken a write in each shard, its primaries and its replicas."""
    cluster = Cluster(1, (1,) * shards, cluster_node_timeout=TIMEOUT_MS, **files, **directives)
    primaries, replicas = zip(*cluster.shards, strict=True)
    for primary in primaries:
        assert cluster.ask(primary, "FLUSHALL") == "OK"
    assert cluster.ask_all(primaries[0], [("SET", KEY, "old"), ("WAIT", 1, 0)]) == ["OK", 1]
    return cluster, primaries, replicas


stop_in_turn = partial(restarts.stop_in_turn, gap_ms=GAP_MS)


def promoted(replicas):
    return [replica.server.is_primary for replica in replicas]


@pytest.mark.parametrize("shards", [3, 4])
@pytest.mark.parametrize("files", [SNAPSHOTS, {"save": ()}], ids=["snapshots", "cache"])
def test_the_former_primaries_of_an_idle_cluster_serve_without_their_replicas(shards, files):
    cluster, primaries, replicas = start(shards, files)
    stop_in_turn(cluster, *primaries)
    assert promoted(replicas) == [True] + [False] * (shards - 1)
    stop_in_turn(cluster, *replicas)
    for primary in primaries:
        primary.start()
    first = primaries[0]
    cluster.run_until(lambda: first.view.myself.owns_slots and first.view.state_ok, "it leads again")
    assert cluster.ask(first, "SET", KEY, "new", "GET") == ("old" if files is SNAPSHOTS else None)


def test_the_former_primaries_of_a_cache_serve_although_they_had_no_write_since_their_promotion():
    cluster, replicas, primaries = start(files={"save": ()})
    for primary in primaries:
        assert cluster.ask(primary, "CLUSTER", "FAILOVER") == "OK"
    cluster.run(3 * TIMEOUT_MS)
    stop_in_turn(cluster, *primaries, *replicas)
    for primary in primaries:
        primary.start()
    first = primaries[0]
    cluster.run_until(lambda: first.view.myself.owns_slots and first.view.state_ok, "it leads again")
    assert cluster.ask(first, "SET", KEY, "new") == "OK"


def test_a_minority_of_the_primaries_is_replaced_at_once():
    cluster, primaries, replicas = start(5)
    stop_in_turn(cluster, *primaries[:3])
    assert promoted(replicas) == [True, True, False, False, False]


def test_the_second_primary_is_replaced_after_the_node_timeout():
    cluster, primaries, replicas = start()
    stop_in_turn(cluster, *primaries[:2])
    cluster.run(TIMEOUT_MS - 1000)
    assert not replicas[1].server.is_primary
    cluster.run(2000)
    assert replicas[1].server.is_primary


@pytest.mark.parametrize("sign_of_use", ["write", "return"])
def test_the_wait_ends_once_the_first_shard_is_in_use_again(sign_of_use):
    cluster, primaries, replicas = start()
    stop_in_turn(cluster, *primaries[:2])
    if sign_of_use == "write":
        assert cluster.ask(replicas[0], "SET", KEY, "new") == "OK"
    else:
        primaries[0].start()
    cluster.run(1000)
    assert replicas[1].server.is_primary


def test_a_stop_from_before_the_last_node_timeout_does_not_count():
    cluster, primaries, replicas = start()
    stop_in_turn(cluster, primaries[0])
    cluster.run(TIMEOUT_MS)
    stop_in_turn(cluster, primaries[1])
    assert replicas[1].server.is_primary


def test_a_stopped_replica_does_not_count():
    cluster, primaries, replicas = start()
    assert cluster.ask(replicas[0], "CLUSTER", "FAILOVER") == "OK"  # which closes the record
    cluster.run_until(lambda: replicas[0].server.is_primary and cluster.is_settled(), "the roles are swapped")
    stop_in_turn(cluster, primaries[0], primaries[1])
    assert replicas[1].server.is_primary


@pytest.mark.parametrize("has_restarted", [False, True], ids=["open record", "closed record"])
def test_a_killed_primary_is_replaced_at_once_after_a_stop(has_restarted):
    cluster, primaries, replicas = start()
    if has_restarted:
        shut_down(cluster, *replicas)
        shut_down(cluster, *primaries)
        for node in cluster.nodes:
            node.start()
        cluster.run(TIMEOUT_MS)
    stop_in_turn(cluster, primaries[0])
    primaries[1].kill()
    cluster.run(GAP_MS)
    assert replicas[1].server.is_primary


def test_with_yes_each_primary_is_replaced_at_once():
    cluster, primaries, replicas = start(cluster_fast_failover="yes")
    stop_in_turn(cluster, *primaries)
    assert all(promoted(replicas))


def test_where_replicas_vote_a_failover_moves_no_vote_and_need_not_wait():
    cluster = Cluster(1, (2, 2), cluster_node_timeout=TIMEOUT_MS, cluster_replicas_vote=True, **SNAPSHOTS)
    cluster.run_until(lambda: all(len(node.view.voters.ids) == 6 for node in cluster.nodes), "all nodes vote")
    cluster.run(GAP_MS)
    for primary, *replicas in cluster.shards:
        stop_in_turn(cluster, primary)
        assert any(promoted(replicas))

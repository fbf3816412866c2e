"""Primaries that restart empty keep their replicas' data, and the cluster comes back by itself."""

from __future__ import annotations

import pytest
from hiredis import ReplyError

from tests.sim.failover.restarts import LONGER_THAN_THE_WAIT_MS
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster, tag_of


def cluster_with_keys(replicas, **directives):
    cluster = Cluster(0, replicas, cluster_fast_failover="no", **directives)
    for primary, *others in cluster.shards:
        slot = next(iter(primary.view.myself.slots()))
        replies = cluster.ask_all(primary, [("SET", tag_of(slot), "kept"), ("WAIT", len(others), 0)])
        assert replies == ["OK", len(others)]
    return cluster


def restart(*nodes):
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()


def settled_key_counts(cluster):
    cluster.run(100)
    cluster.run_until(cluster.is_settled, "the cluster comes back")
    return {cluster.ask(node, "DBSIZE") for node in cluster.nodes}


@pytest.mark.parametrize(("replicas", "count"), [((1, 1, 1), 2), ((2, 1, 1), 3), ((1,), 1)])
def test_a_majority_of_the_primaries_restarts_empty(replicas, count):
    cluster = cluster_with_keys(replicas)
    restart(*(shard[0] for shard in cluster.shards[:count]))
    assert settled_key_counts(cluster) == {1}


def test_a_replica_that_is_too_old_for_an_ordinary_failover_takes_over():
    cluster = cluster_with_keys((1,), cluster_replica_validity_factor=1, repl_ping_replica_period=1)
    cluster.nodes[0].kill()
    cluster.run(5 * NODE_TIMEOUT_MS)
    cluster.nodes[0].start()
    assert settled_key_counts(cluster) == {1}


@pytest.mark.parametrize("directives", [{"appendonly": True}, {"save": ((1, 1),)}], ids=["aof", "rdb"])
def test_a_whole_shard_restarts_and_only_the_replica_has_its_files(directives):
    cluster = cluster_with_keys((1,), **directives)
    primary, replica = cluster.nodes
    cluster.run(3000)
    primary.kill()
    primary.storage.files = {"nodes.conf": primary.storage.files["nodes.conf"]}
    restart(replica)
    primary.start()
    assert settled_key_counts(cluster) == {1}


def test_empty_primaries_are_cut_off_for_longer_than_they_wait():
    cluster = cluster_with_keys((1, 1, 1))
    primaries = [shard[0] for shard in cluster.shards[:2]]
    restart(*primaries)
    for primary in primaries:
        others = [node.host for node in cluster.nodes if node is not primary]
        cluster.network.cut([primary.host], others)
        cluster.network.cut(others, [primary.host])
    cluster.run(LONGER_THAN_THE_WAIT_MS)
    cluster.network.heal()
    assert settled_key_counts(cluster) == {1}


@pytest.mark.parametrize(("decision", "keys"), [(("FAILOVER", "FORCE"), 1), (("RESET",), 0)])
def test_a_replica_that_must_not_fail_over_keeps_its_data_until_an_operator_decides(decision, keys):
    cluster = cluster_with_keys((1,), cluster_replica_no_failover=True)
    primary, replica = cluster.nodes
    restart(primary)
    cluster.run(LONGER_THAN_THE_WAIT_MS)
    assert cluster.ask(replica, "DBSIZE") == 1 and not replica.server.is_primary
    assert sum("Send CLUSTER FAILOVER FORCE" in line for line in cluster.log) == 1
    cluster.ask(replica, "CLUSTER", *decision)
    cluster.run_until(lambda: primary.view.state_ok, "the shard serves")
    assert cluster.ask(cluster.owner_of(0), "DBSIZE") == keys


def test_such_a_replica_does_not_hold_up_its_primary_if_it_has_no_keys():
    cluster = cluster_with_keys((1,), cluster_replica_no_failover=True)
    assert cluster.ask_all(cluster.nodes[0], [("FLUSHALL",), ("WAIT", 1, 0)]) == ["OK", 1]
    restart(cluster.nodes[0])
    assert settled_key_counts(cluster) == {0}


def test_an_empty_source_does_not_tell_a_reshard_that_its_slot_has_no_keys_left():
    cluster = cluster_with_keys((1, 0), cluster_replica_no_failover=True)
    source, _, target = cluster.nodes
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    restart(source)
    with pytest.raises(ReplyError, match="came back without its data"):
        cluster.ask(source, "CLUSTER", "GETKEYSINSLOT", 0, 10)


def test_a_candidate_asks_again_once_its_empty_primary_is_back_to_vote():
    cluster = Cluster(0, (1, 0, 0), cluster_node_timeout=5000)
    primary, replica, voter, _ = cluster.nodes
    cluster.ask_all(primary, [("SET", tag_of(0), "kept"), ("WAIT", 1, 0)])
    voter.nodes_conf.error = OSError(28, "No space left on device")
    primary.kill()
    cluster.run(500)
    assert not replica.server.is_primary
    primary.start()
    cluster.run_until(lambda: replica.server.is_primary, "it takes over", patience_ms=1000)

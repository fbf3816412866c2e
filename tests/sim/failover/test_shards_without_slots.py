"""CLUSTER FAILOVER swaps the roles of a shard that has no slots, as before a scale-out."""

from __future__ import annotations

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool

DURABLE = {"appendonly": True, "cluster_durable_replicas": 1}
MODES = pytest.mark.parametrize("directives", [{}, DURABLE], ids=["default", "durable"])
KEY = tag_of(0)


def new_cluster(**directives):
    cluster = Cluster(0, (1, 1, 2), slot_counts=(8192, 8192, 0), **directives)
    cluster.ask(cluster.shards[0][0], "SET", KEY, "kept")
    return cluster


def wait_until_it_leads(cluster, winner):
    def leads():
        return all(node.view.myself.shard_primary.id == winner.id for node in cluster.shards[2])

    cluster.run_until(leads, "the shard follows the winner")
    cluster.run(3000)
    assert leads()


@MODES
@pytest.mark.parametrize("is_primary_down", [False, True])
def test_the_winner_can_receive_slots(directives, is_primary_down):
    cluster = new_cluster(**directives)
    source, (primary, replica, _) = cluster.shards[0][0], cluster.shards[2]
    if is_primary_down:
        primary.kill()
        cluster.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
        cluster.run_until(lambda: replica.view.myself.is_primary, "the replica wins")
        primary.start()
    else:
        cluster.ask(replica, "CLUSTER", "FAILOVER")
    wait_until_it_leads(cluster, replica)
    assert (
        run_tool(cluster, "reshard", "--from", source.id, "--to", replica.id, "--slots", 1, "--yes")[0] == 0
    )
    assert cluster.ask(replica, "GET", KEY) == "kept"


@MODES
def test_the_winner_continues_the_first_import_key_by_key(directives):
    cluster = new_cluster(**directives)
    source, (primary, replica, _) = cluster.shards[0][0], cluster.shards[2]
    cluster.ask(primary, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", primary.id)
    cluster.ask(source, "MIGRATE", *primary.address, KEY, 0, 5000)
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    wait_until_it_leads(cluster, replica)
    assert str(cluster.ask_all(source, [("GET", KEY)])[0]) == "ASK 0 {}:{}".format(*replica.address)
    assert cluster.ask_all(replica, [("ASKING",), ("GET", KEY)]) == ["OK", "kept"]


@MODES
def test_a_takeover_lasts_although_the_old_primary_answers_first(directives):
    cluster = new_cluster(**directives)
    _, replica, slow = cluster.shards[2]
    cluster.run(500)
    slow.pause()
    cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.run(200)
    slow.resume()
    wait_until_it_leads(cluster, replica)

"""KEYS, DBSIZE and the flushes cover each slot once, wherever it is."""

import pytest

from shoal.cluster.slot_sets import ALL_SLOTS, bits_to_bitmap
from shoal.cluster.slots import home_slot, key_slot
from tests.sim.nodes.node import PORT
from tests.sim.plain.plain_cluster import KEYS, A, B, C, PlainCluster
from tests.sim.single_shard.shard import Connection

SLOT = key_slot(A.encode())


@pytest.fixture
def cluster():
    cluster = PlainCluster(cluster_plain_split_transactions=True)
    assert cluster.plain()("MSET", A, 1, B, 1, C, 1) == cluster.plain(1)("SET", "job", 1) == "OK"
    return cluster


def hold_requests_to(cluster, node):
    cluster.network.cut([cluster.entry.host], [node.host], PORT)


def keys_on_all_nodes(cluster):
    cluster.run(500)
    return sum(len(node.server.keyspace) for node in cluster.nodes)


@pytest.mark.parametrize("late", [A, C], ids=["source", "target"])
def test_a_slot_that_moves_between_two_answers_counts_once(cluster, late):
    counter, lister = cluster.plain(), cluster.plain()
    hold_requests_to(cluster, cluster.owner(late))
    counter.send("DBSIZE")
    lister.send("KEYS", "*")
    cluster.move(SLOT, cluster.owner(C))
    cluster.network.heal()
    assert (counter.receive(), sorted(lister.receive())) == (3, sorted(KEYS))


@pytest.mark.parametrize("late", [A, C], ids=["source", "target"])
def test_a_slot_that_moves_between_two_flushes_is_flushed_once(cluster, late):
    client, target = cluster.plain(), cluster.owner(C)
    hold_requests_to(cluster, cluster.owner(late))
    client.send("FLUSHDB")
    cluster.run(50)
    cluster.move(SLOT, target)
    flushed = C if late == A else A
    assert cluster.ask(target, "SETNX", flushed, "new") == 1
    cluster.network.heal()
    assert (client.receive(), client("KEYS", "*")) == ("OK", [flushed])
    assert keys_on_all_nodes(cluster) == 4  # with the job, and their copies


def test_flushall_follows_a_whole_database(cluster):
    client = cluster.plain(2)
    hold_requests_to(cluster, cluster.home(1))
    client.send("FLUSHALL")
    cluster.run(50)
    cluster.move(home_slot(1), cluster.owner(A))
    cluster.network.heal()
    assert (client.receive(), keys_on_all_nodes(cluster)) == ("OK", 0)


def test_a_slot_that_stays_open_gets_no_wrong_reply(cluster):
    counter, flusher = cluster.plain(), cluster.plain()
    cluster.ask(cluster.owner(A), "CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.owner(B).id)
    counter.send("DBSIZE")
    assert "only in part" in flusher("FLUSHDB")
    assert counter.receive() == f"TRYAGAIN Slot {SLOT} is moving or down"


def test_the_internal_commands_allow_no_more_than_the_clients_own(cluster):
    owner, bitmap = cluster.owner(A), bits_to_bitmap(ALL_SLOTS)
    link = Connection(cluster, owner)
    assert "only for the links" in link("PLAIN-FLUSH", bitmap, "FLUSHDB")
    link("PLAIN-LINK", owner.id, 0, 2, "TOUCH", "counter", "+dbsize")
    assert link("PLAIN-FLUSH", bitmap, "FLUSHDB").startswith("NOPERM")
    assert link("PLAIN-KEYS", bitmap, "FLUSHDB") == link("PLAIN-KEYS", "x", "DBSIZE") == "ERR syntax error"
    lines = "ACL SETUSER counter on nopass +dbsize", "AUTH counter x", "DBSIZE"
    assert cluster.plain().pipeline(*lines) == ["OK", "OK", 3]

"""Once a client's links are open, the compiled loop forwards its commands. They must behave as before."""

from random import Random

import pytest

from shoal.cluster.slots import key_slot
from tests.sim.plain.plain_cluster import A, B, C, PlainCluster


def with_open_links(cluster, database=0):
    client = cluster.plain(database)
    client("MGET", A, B, C)
    return client


def test_split_commands_agree_with_a_whole_database_while_a_slot_moves_key_by_key():
    cluster, rng, slot = PlainCluster(0), Random(1), key_slot(A.encode())
    spread, whole = with_open_links(cluster), with_open_links(cluster, 1)
    names = [A, *(f"{{{number % 20}}}{number}" for number in range(40))]
    for turn in range(40):
        if turn == 20:  # from now on, a primary runs some parts of a request and hands back the rest
            cluster.ask(cluster.owner(B), "CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.owner(A).id)
            cluster.ask(cluster.owner(A), "CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.owner(B).id)
        lines = []
        for name in rng.choices(["MSET", "MGET", "DEL", "EXISTS"], k=4):
            keys = rng.choices(names, k=rng.randint(2, 40))
            lines.append(
                " ".join([name, *(f"{key} {rng.random()}" if name == "MSET" else key for key in keys)])
            )
        assert spread.pipeline(*lines) == whole.pipeline(*lines)


def test_a_full_shard_gives_the_same_errors():
    cluster = PlainCluster(0)
    cluster.ask(cluster.owner(A), "CONFIG", "SET", "maxmemory", 1)
    for lines in ([f"MSET {A} 1 {B} 2"], [f"MSET {A} 1 {B}"], ["MULTI", f"GET {A}", f"INCR {A}", "EXEC"]):
        replies = cluster.plain().pipeline(*lines)
        assert with_open_links(cluster).pipeline(*lines) == replies and replies[-1].startswith("E")


def test_each_command_of_a_transaction_gets_a_reply_if_its_shard_is_down():
    cluster = PlainCluster(0)
    client = with_open_links(cluster)
    cluster.ask(cluster.owner(A), "CLUSTER", "DELSLOTS", key_slot(A.encode()))
    *queued, outcome = client.pipeline("MULTI", f"INCR {A}", f"INCR {A}", "EXEC")
    assert queued == ["OK", "QUEUED", "QUEUED"] and outcome.startswith("EXECABORT")
    assert client("MGET", B, A, C).startswith("CLUSTERDOWN")


def test_a_message_neither_overtakes_a_write_nor_is_overtaken():
    cluster = PlainCluster(0)
    client, subscriber, reader = with_open_links(cluster), cluster.plain(), cluster.plain()
    subscriber("SUBSCRIBE", "news")
    cluster.ask(cluster.owner(A), "CLIENT", "PAUSE", 500, "WRITE")
    client._client.send(("INCR", A), ("PUBLISH", "news", 1))
    cluster.run(200)
    assert subscriber.drain() == [] and [client.receive(), client.receive()] == [1, 1]
    cluster.ask(cluster.owner(B), "CLIENT", "PAUSE", 500, "WRITE")
    client._client.send(("PUBLISH", "news", 2), ("INCR", A))
    cluster.run(200)
    assert reader("GET", A) == "1"


@pytest.mark.parametrize("line", ["EVAL return(1) 1 secret", "PUBLISH secret 1", f"MGET {A} secret"])
@pytest.mark.parametrize("database", [0, 1])
def test_the_entry_checks_permissions(database, line):
    cluster = PlainCluster(0)
    cluster.ask(cluster.entry, "ACL", "SETUSER", "ann", "on", "nopass", "~?", "+@all")
    client = cluster.plain(database)
    client.pipeline("AUTH ann any", f"MGET {A} {B} {C}", "EVAL return(1) 0")
    alone, _, queued, outcome = client.pipeline(line, "MULTI", line, "EXEC")
    assert alone.startswith("NOPERM") and queued == alone and outcome.startswith("EXECABORT")


def test_a_pop_that_was_received_does_not_return():
    cluster = PlainCluster(0, at_least_once_pops=True)
    client = with_open_links(cluster, 1)
    assert [client("RPUSH", "jobs", 1), client("LPOP", "jobs"), client("LLEN", "jobs")] == [1, "1", 0]
    cluster.run(100)
    cluster.entry.kill()
    cluster.run(500)
    assert cluster.plain(1, cluster.home(1))("LLEN", "jobs") == 0

"""Keys of any slots and several databases, and what happens to both when the cluster grows."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from tests.sim.nodes.cluster import Cluster
from tests.sim.single_shard.shard import CLOSED, Shard

SLOT = key_slot(b"a")
UNDECLARED = "redis.call('set', 'a', 1) redis.call('set', 'b', 2) return redis.call('mget', 'a', 'b', 'c')"


@pytest.fixture(params=[0, 1], ids=["asynchronous", "durable"])
def shard(request) -> Shard:
    return Shard(cluster_durable_replicas=request.param, appendonly=True)


def digests(shard: Shard) -> set[str]:
    shard.run(100)
    return {shard.ask(node, "DEBUG", "DIGEST") for node in shard.alive}


def test_commands_transactions_scripts_and_waits_take_keys_of_any_slots(shard) -> None:
    client, worker = shard.open(shard.primary), shard.open(shard.primary)
    assert client("MSET", "a", 1, "b", 2) == "OK"
    assert [client("WATCH", "a", "b"), client("MULTI"), client("INCR", "a")] == ["OK", "OK", "QUEUED"]
    assert [client("RENAME", "b", "c"), client("EXEC")] == ["QUEUED", [2, "OK"]]
    assert client("EVAL", "#!lua\n" + UNDECLARED, 0) == ["1", "2", "2"]
    assert client("EVAL", "#!lua\n" + UNDECLARED, 2, "a", "b") == ["1", "2", "2"]
    worker.send("BLMOVE", "jobs", "taken", "LEFT", "RIGHT", 0)
    assert client("RPUSH", "jobs", "b", "a") == 2
    assert worker.receive() == "b"
    assert client("SORT", "taken", "BY", "nosort", "GET", "*", "STORE", "sorted") == 1
    assert len(digests(shard)) == 1

    calls = dict(
        pair.split("=") for pair in client.info("CLUSTER", "INFO")["cluster_cross_slot_calls"].split(",")
    )
    assert calls == {"mset": "1", "watch": "1", "exec": "1", "eval": "2", "blmove": "1", "sort": "2"}
    client("CONFIG", "RESETSTAT")
    assert client("MGET", "{a}1", "{a}2") == [None, None]
    assert client.info("CLUSTER", "INFO")["cluster_cross_slot_commands"] == "0"


def test_every_database_survives_a_failover_and_a_restart(shard) -> None:
    first = shard.primary
    client = shard.open(first)
    assert [client("SELECT", 4), client("SELECT", 1)] == ["ERR DB index is out of range", "OK"]
    assert [client("MSET", "a", 1, "b", 2), client("MOVE", "a", 2)] == ["OK", 1]
    assert [client("COPY", "b", "c", "DB", 3), client("SWAPDB", 1, 2)] == [1, "OK"]
    assert client("CLUSTER", "GETKEYSINSLOT", SLOT, 9) == ["a"]
    assert shard.ask(first, "CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0
    assert shard.ask(first, "CLUSTER", "SLOT-STATS", "SLOTSRANGE", SLOT, SLOT)[0][1][:2] == ["key-count", 1]
    before = digests(shard)
    shard.fail_over()
    first.terminate()
    shard.run_until(lambda: not first.is_alive, "it stops")
    first.start()
    shard.run_until(shard.is_settled, "it is back")
    assert digests(shard) == before
    reader = shard.open(first)
    assert [reader("SELECT", 3), reader("MGET", "c", "a")] == ["OK", ["2", None]]


def test_a_full_node_and_acl_rules_apply_to_every_key() -> None:
    shard = Shard()
    client = shard.open(shard.primary)
    client("ACL", "SETUSER", "app", "on", ">secret", "~a*", "+@all")
    client("CONFIG", "SET", "maxmemory", 1)
    assert client("MSET", "a", 1, "b", 2).startswith("OOM")
    client("AUTH", "app", "secret")
    assert client("MGET", "a", "b").startswith("NOPERM")
    assert client("DEL", "a1", "a2") == 0


def test_without_the_directive_one_shard_is_an_ordinary_cluster() -> None:
    cluster = Cluster(1, (0,))
    commands = [("MGET", "a", "b"), ("SELECT", 1), ("SENTINEL", "MASTERS"), ("REPLICAOF", "NO", "ONE")]
    assert [str(error)[:24] for error in cluster.ask_all(cluster.nodes[0], commands)] == [
        "CROSSSLOT Keys in reques",
        "ERR SELECT is not allowe",
        "ERR unknown command 'SEN",
        "ERR REPLICAOF not allowe",
    ]


def test_no_slot_moves_while_another_database_has_keys() -> None:
    shard = Shard(spare=True)
    source, target = shard.primary, shard.nodes[-1]
    client = shard.open(source)
    client("SELECT", 2)
    client("SET", "a", 1)
    refusal = "ERR Slots cannot move while database 2 has keys"
    assert client("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id).startswith(refusal)
    assert client("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE", target.id).startswith(refusal)
    assert "still hold keys" in shard.open(source)("CLUSTER", "SETSLOT", SLOT, "NODE", target.id)
    shard.ask(target, "CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)
    shard.run_until(shard.is_settled, "the import fails")
    assert (shard.owner_of(SLOT), client("MGET", "a", "b")) == (source, ["1", None])


@pytest.mark.parametrize("is_atomic", [True, False])
def test_the_first_move_ends_what_needs_one_shard_and_the_last_restores_it(is_atomic) -> None:
    shard = Shard(spare=True)
    source, target = shard.primary, shard.nodes[-1]
    client, elsewhere, spanning, tagged = (shard.open(source) for _ in range(4))
    elsewhere("SELECT", 1)
    spanning.send("BLPOP", "b", "a", 0)
    tagged.send("BLPOP", "{b}1", "{b}2", 0)
    if is_atomic:
        client("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id)
        shard.run_until(shard.is_settled, "the slot has moved")
    else:
        client("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
    assert elsewhere.receive() == CLOSED
    assert spanning.receive().startswith("CROSSSLOT")
    assert client("MGET", "b", "c").startswith("CROSSSLOT")
    assert client("SELECT", 1) == "ERR SELECT is not allowed in cluster mode"
    assert client("COPY", "b", "b", "DB", 1) == "ERR DB index is out of range"
    assert shard.open(shard.replica)("SET", "b", 1).startswith("MOVED")
    assert (client("RPUSH", "{b}2", "x"), tagged.receive()) == (1, ["{b}2", "x"])

    if is_atomic:
        assert client("SENTINEL", "MASTERS") == []
        shard.ask(target, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", source.id)
        shard.run_until(shard.is_settled, "the slot is back")
    else:
        client("CLUSTER", "SETSLOT", SLOT, "STABLE")
    assert (client("SELECT", 1), client("MSET", "a", 1, "b", 2)) == ("OK", "OK")


def test_a_replica_with_fewer_databases_gets_no_copy() -> None:
    shard = Shard()
    small = shard.replica
    small.kill()
    small._directives["cluster_databases"] = 2
    small.start()
    shard.run_until(lambda: "needs cluster-databases 4" in "".join(shard.log), "it is refused")
    assert shard.open(small).info("INFO", "replication")["master_link_status"] == "down"

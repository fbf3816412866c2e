"""A whole database moves with its home slot, and with no other."""

from __future__ import annotations

import pytest
from hiredis import ReplyError

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.dataset.digest import keyspace_digest
from shoal.node.server.state.context import NodeStopped
from tests.sim.migration.database_move import HOME, IN_HOME, MOVING, STAYING, DatabaseMove
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster, tag_of
from tests.sim.nodes.links import WHOLE, HandedBack, Link
from tests.sim.nodes.node import Node


@pytest.mark.smoke
def test_only_the_database_of_the_slot_moves_and_it_is_hidden_until_then():
    move = DatabaseMove((1, 1, 0))
    move.hold_in_snapshot()
    move.run(10)
    assert [(len(node.server.keyspace), move.listed(node)) for node in move.shards[1]] == [(1, [])] * 2
    assert isinstance(move.link(move.target).ask("DBSIZE"), HandedBack)
    assert move.finish()["state"] == "success"
    assert [move.listed(node) for node in move.nodes] == [["db4:keys=1"]] * 2 + [["db2:keys=2"]] * 2 + [[]]
    assert sorted(move.link(move.target).ask("KEYS", "*")) == ["a", "b"]


def test_writes_of_every_kind_follow_the_database():
    move = DatabaseMove((0, 1, 0), appendonly=True)
    waiting = move.link(move.source)
    waiting.send(("BLMOVE", "in", "out", "LEFT", "LEFT", 0))
    move.hold_in_snapshot()
    move.moving.ask_each("MULTI; RENAME a c; COPY b d DB 2; EXEC; RPUSH in x y; SORT in ALPHA GET # STORE e")
    move.ask(move.source, "SET", IN_HOME, "in database 0")
    move.staying.ask("SET", IN_HOME, "changed")
    move.moving.ask("EVAL", "redis.call('SET','f',1) redis.call('DEL','b')", 0)
    move.finish()
    assert sorted(move.link(move.target).ask("KEYS", "*")) == ["c", "d", "e", "f", "in", "out"]
    assert move.listed(move.target) == ["db0:keys=1", "db2:keys=6"]
    digest = keyspace_digest(move.target.server.keyspace)
    move.ask(move.target, "DEBUG", "LOADAOF")
    assert [keyspace_digest(node.server.keyspace) for node in move.shards[1]] == [digest] * 2


def test_values_of_any_size_and_type_keep_their_database():
    """They travel in RDB format, as commands or in pieces, and the replica gets some as they came."""
    move = DatabaseMove((0, 1, 0))
    tag, contents = tag_of(HOME), {}

    def read(link: Link) -> list[object]:
        return [link.ask("DEBUG", "DIGEST-VALUE", tag + name) for name in ("long", "list", "filter")]

    for database in (0, MOVING):
        link = move.link(move.source, database)
        link.ask("SETRANGE", f"{tag}long", 1 << 20, database)
        link.ask("RPUSH", f"{tag}list", *[database] * 5000)
        link.ask("BF.ADD", f"{tag}filter", database)
        contents[database] = read(link)
    move.start()
    move.finish()
    assert {database: read(move.link(move.target, database)) for database in contents} == contents
    assert len({keyspace_digest(node.server.keyspace) for node in move.shards[1]}) == 1
    assert contents[0][2] != contents[MOVING][2]


@pytest.mark.smoke
def test_a_durable_database_survives_a_failover_after_its_move():
    move = DatabaseMove((1, 1, 1), cluster_durable_replicas=1, appendonly=True)
    move.hold_in_snapshot()
    assert move.moving.ask("MSET", "a", "changed", "c", "new") == "OK"
    assert move.finish()["state"] == "success"
    move.target.kill()
    move.run_until(move.is_settled, "the replica takes over")
    move.target.start()
    move.run_until(move.is_settled, "the shard is complete")
    assert move.link(move.shards[1][1]).ask("MGET", "a", "b", "c") == ["changed", "moves", "new"]


def test_a_handoff_holds_all_commands_of_its_database_and_none_of_another():
    move = DatabaseMove()
    move.hold_in_handoff()
    held = [move.link(move.source) for _ in range(4)]
    for link, line in zip(held, ["GET a", "DBSIZE", "FLUSHDB", "EVAL return 0"], strict=True):
        link.send(line.split())
    began_ms = move.scheduler.now
    assert move.staying.ask("EVAL", "return redis.call('APPEND',ARGV[1],'!')", 0, IN_HOME) == 6
    assert move.staying.ask_each(f"GET {IN_HOME}; FLUSHDB") == ["stays!", "OK"]
    assert move.scheduler.now - began_ms < NODE_TIMEOUT_MS // 2 and not any(link.replies for link in held)
    assert move.finish()["state"] == "success"
    assert [type(link.replies[0]) for link in held] == [HandedBack] * 4


def test_flushall_waits_for_a_handoff_in_any_database():
    move = DatabaseMove()
    move.hold_in_handoff()
    assert str(move.staying.ask("FLUSHALL")).startswith("TRYAGAIN")


def test_a_write_that_escapes_the_pause_stops_the_node():
    move = DatabaseMove()
    move.hold_in_handoff()
    server = move.source.server
    session, argv = server.connect("", ""), [b"SET", b"a", b"lost"]
    server.runner.run(session, server.table.find(argv), argv)
    session.db = server.keyspace.databases[MOVING]
    with pytest.raises(NodeStopped):
        server.runner.run(session, server.table.find(argv), argv)


def test_waiting_clients_and_subscribers_learn_that_their_database_has_moved():
    move = DatabaseMove()
    waiting, subscriber = move.link(move.source), move.link(move.source)
    waiting.send(("BLPOP", "x", "y", 0))
    subscriber.ask("SSUBSCRIBE", "b")
    assert move.owner_of(key_slot(b"b")) is move.source
    move.start()
    move.finish()
    assert isinstance(waiting.replies[0], HandedBack) and f"MOVED {HOME} " in str(waiting.replies[0])
    assert subscriber.replies == [["sunsubscribe", "b", 0]]


@pytest.mark.parametrize(("database", "state"), [(MOVING, "failed"), (STAYING, "success")])
def test_flushdb_fails_only_the_migration_of_its_database(database, state):
    move = DatabaseMove()
    move.hold_in_snapshot()
    move.link(move.source, database).ask("FLUSHDB")
    assert move.finish()["state"] == state
    assert len(move.target.server.keyspace) == (2 if state == "success" else 0)


def test_a_hidden_database_neither_expires_nor_is_evicted():
    move = DatabaseMove(maxmemory_policy="allkeys-random")
    move.moving.ask_each("PEXPIRE a 500; PEXPIRE b 500")
    move.hold_in_snapshot()
    move.moving.ask_each("PERSIST a; PERSIST b")
    cache = move.link(move.target, 1)
    move.ask(move.target, "CONFIG", "SET", "maxmemory", 200_000)
    for number in range(40):
        assert cache.ask("SET", number, "x" * 20_000) == "OK"
    move.run(1000)
    assert move.finish()["state"] == "success" and move.target.server.keyspace.evicted
    assert move.link(move.target).ask("EXISTS", "a", "b") == 2


def test_a_database_that_exceeds_the_targets_maxmemory_stays():
    move = DatabaseMove()
    move.moving.ask("SET", "large", "x" * 500_000)
    move.ask(move.target, "CONFIG", "SET", "maxmemory", 400_000)
    move.start()
    move.assert_stayed("the slots need")


# --- nodes that disagree -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "directives", [{"cluster_whole_databases": False, "cluster_databases": 1}, {"cluster_databases": 2}]
)
def test_a_target_that_cannot_have_the_database_refuses(directives):
    move = DatabaseMove()
    move.restart(move.target, **directives)
    move.start()
    move.assert_stayed("cannot take database 2")
    move.ask(move.target, "CLUSTER", "MIGRATION", "IMPORT", HOME, HOME)
    move.assert_stayed("cannot take database 2")
    assert "cannot take database 2" in move.status(move.target)["message"]


@pytest.mark.parametrize("shard", [0, 1])
def test_a_replica_without_the_directive_keeps_a_database_from_moving(shard):
    move = DatabaseMove((1, 1, 0))
    move.restart(move.shards[shard][1], cluster_whole_databases=False, cluster_single_shard=True)
    move.start()
    move.assert_stayed("lacks cluster-whole-databases")


def test_a_slot_that_is_taken_by_force_leaves_its_database_intact():
    move = DatabaseMove()

    def take(taker: Node, owner: Node) -> None:
        setslot = "CLUSTER", "SETSLOT", HOME
        move.ask_all(taker, [(*setslot, "IMPORTING", owner.id), (*setslot, "NODE", taker.id)])
        move.run(3 * NODE_TIMEOUT_MS)
        assert move.owner_of(HOME) is taker

    take(move.target, move.source)
    assert HOME in move.source.view.importing and isinstance(move.moving.ask("GET", "a"), HandedBack)
    move.ask(move.source, "CLUSTER", "SETSLOT", HOME, "STABLE")
    move.ask(move.target, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", HOME, HOME, "NODE", move.source.id)
    move.run(100)
    assert "has keys in database 2" in move.status(move.target)["message"]
    take(move.source, move.target)
    assert move.moving.ask("GET", "a") == "moves"


# --- key by key ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("step", ["MIGRATING", "NODE"])
def test_a_home_slot_with_keys_does_not_move_key_by_key(step):
    move = DatabaseMove()
    with pytest.raises(ReplyError, match="home slot of database 2"):
        move.ask(move.source, "CLUSTER", "SETSLOT", HOME, step, move.target.id)


def test_an_empty_database_gets_no_keys_while_its_home_slot_is_open():
    move = DatabaseMove()
    move.moving.ask("FLUSHDB")
    move.ask(move.target, "CLUSTER", "SETSLOT", HOME, "IMPORTING", move.source.id)
    move.ask(move.source, "CLUSTER", "SETSLOT", HOME, "MIGRATING", move.target.id)
    on_target = move.link(move.target)
    for link in (move.moving, on_target):
        assert isinstance(link.ask_each("ASKING; SET a 1")[-1], HandedBack)
        assert isinstance(link.ask("SET", "a", 1), HandedBack)
    assert move.staying.ask("GET", IN_HOME) == "stays"
    for node in (move.target, move.source):
        move.ask(node, "CLUSTER", "SETSLOT", HOME, "NODE", move.target.id)
    assert (on_target.ask("SET", "a", 1), move.staying.ask("GET", IN_HOME)) == ("OK", "stays")


# --- at-least-once pops --------------------------------------------------------------------------------


def with_unreceived_pops() -> DatabaseMove:
    move = DatabaseMove((1, 1, 0), at_least_once_pops=True)
    move.moving.ask_each("RPUSH jobs 0 1 2 3; LPOP jobs; PLAIN-RECEIVED 0")
    worker = move.link(move.source)
    move.run(10)
    worker.send(("LPOP", "jobs"), ("BLPOP", "jobs", 0))
    move.run(10)
    return move


def test_unreceived_elements_return_to_their_list_on_the_target():
    move = with_unreceived_pops()
    move.start()
    move.finish()
    move.ask(move.source, "CLIENT", "KILL", "TYPE", "normal")
    move.run(500)
    assert move.link(move.target).ask("LRANGE", "jobs", 0, -1) == ["1", "2", "3"]
    assert not any(node.server.context.pops.by_number for node in move.nodes)
    assert move.source.server.statistics.pops_dropped == 0


def test_a_failed_handoff_leaves_the_pops_remembered():
    move = with_unreceived_pops()
    move.hold_in_handoff()
    move.target.kill()
    move.target.start()
    assert move.finish()["state"] == "failed"
    assert move.moving.ask("LRANGE", "jobs", 0, -1) == ["3"]
    move.ask(move.source, "CLIENT", "KILL", "TYPE", "normal")
    move.run(500)
    assert move.link(move.source).ask("LRANGE", "jobs", 0, -1) == ["1", "2", "3"]


@pytest.mark.parametrize(("change", "left"), [("PEXPIRE jobs 50", ["1", "2"]), ("SET jobs text", None)])
def test_a_list_that_is_gone_does_not_fail_the_move(change, left):
    move = with_unreceived_pops()
    move.ask(move.source, "DEBUG", "SET-ACTIVE-EXPIRE", 0)
    move.moving.ask_each(change)
    move.run(100)
    move.start()
    assert move.finish()["state"] == "success"
    link = move.link(move.target)
    assert link.ask("LRANGE", "jobs", 0, -1) == left if left else link.ask("GET", "jobs") == "text"


def test_a_remembered_pop_keeps_a_home_slot_from_moving_key_by_key():
    move = DatabaseMove(at_least_once_pops=True)
    move.moving.ask_each("FLUSHDB; RPUSH jobs 1; LPOP jobs")
    with pytest.raises(ReplyError, match="not empty"):
        move.ask(move.source, "CLUSTER", "SETSLOT", HOME, "MIGRATING", move.target.id)


# --- a single shard ------------------------------------------------------------------------------------


def test_a_single_shard_grows_while_its_databases_are_in_use():
    cluster = Cluster(1, (1, 0), (SLOT_COUNT, 0), cluster_single_shard=True, **WHOLE)
    source, target = cluster.shards[0][0], cluster.shards[1][0]
    cluster.ask_all(source, [line.split() for line in ("SELECT 1", "MSET a 1 b 1", "SELECT 2", "SET a 2")])
    waiting = Link(cluster, source, 2)
    waiting.send(("BLPOP", "x", "y", 0))
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 8192, SLOT_COUNT - 1, "NODE", target.id)
    cluster.run_until(cluster.is_settled, "the slots have moved")
    assert Link(cluster, target, 1).ask("MGET", "a", "b") == ["1", "1"]
    assert Link(cluster, source, 2).ask_each("GET a; RPUSH y job") == ["2", 1]
    cluster.run(10)
    assert waiting.replies == [["y", "job"]]
    assert "not allowed" in str(cluster.ask_all(source, [("SELECT", 2)]))


def test_a_single_shard_can_get_the_directive_node_by_node():
    cluster = Cluster(1, (1,), cluster_single_shard=True, cluster_databases=5, appendonly=True)
    cluster.ask_all(cluster.nodes[0], [("SELECT", 1), ("MSET", "a", 1, "b", 2), ("WAIT", 1, 0)])
    for node in reversed(cluster.nodes):
        node.kill()
        node._directives |= WHOLE
        node.start()
        cluster.run_until(cluster.is_settled, "the node is back")
    assert Link(cluster, cluster.owner_of(0), 1).ask("MGET", "a", "b") == ["1", "2"]

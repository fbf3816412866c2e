"""A whole database has its own search indexes, and they go wherever its keys go."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import home_slot
from shoal.node.resp.replies import NO_REPLY, CommandError
from tests.sim.plain.plain_cluster import PlainCluster, PlainConnection

DEFINE = (
    "FT.CREATE i SCHEMA t TEXT v VECTOR HNSW 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
    "HSET a t tea g x v 1",
    "FT.ALTER i SCHEMA ADD g TAG",
    "FT.ADD i b 0.5 FIELDS t chai g y v 9",
    "FT.SYNUPDATE i drinks tea chai",
    *("FT.ALIASADD alias i", "FT.ALIASADD gone i", "FT.ALIASDEL gone"),
    *("FT.DICTADD words ward wurd", "FT.DICTDEL words wurd"),
    *("FT._RESTORE old PREFIX 1 old SCHEMA t TEXT", "HSET old t x", "FT.DROPINDEX old DD"),
    *("TS.CREATE raw LABELS l x", "TS.CREATE sum LABELS l x", "TS.CREATERULE raw sum AGGREGATION sum 10"),
    "TS.MADD raw 1 2 raw 2 3 raw 11 4",
    *("JSON.SET j $ [1]", "BF.ADD f x", "VADD s VALUES 1 1 x", "FT.SUGADD typed word 1"),
)
ANSWERS = {
    "FT._LIST": ["i"],
    "FT.SEARCH alias tea NOCONTENT SORTBY g": [2, "a", "b"],
    "FT.SEARCH gone tea": "gone: no such index",
    "FT.SEARCH i @g:{y} NOCONTENT WITHSCORES SCORER DOCSCORE": [1, "b", "0.5"],
    "FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT 0 AS n": [1, ["n", "2"]],
    "FT.TAGVALS i g": ["x", "y"],
    "FT.SPELLCHECK i wird TERMS INCLUDE words": [["TERM", "wird", [["0", "ward"]]]],
    "TS.MRANGE - 1 FILTER l=x": [["raw", [], [[1, "2"]]], ["sum", [], [[0, "5"]]]],
    "JSON.MGET j none $": ["[[1]]", None],
    "BF.EXISTS f x": 1,
    "VSIM s VALUES 1 1": ["x"],
    "FT.SUGGET typed w": ["word"],
}


def define(cluster: PlainCluster) -> PlainConnection:
    client = cluster.plain(1)
    assert {type(reply) for reply in client.pipeline(*DEFINE) if reply != "OK"} == {int, list}
    return client


def assert_works(cluster: PlainCluster) -> None:
    client = cluster.plain(1)
    assert dict(zip(ANSWERS, client.pipeline(*ANSWERS), strict=True)) == ANSWERS
    assert "b" in client(*["FT.HYBRID", "i", "SEARCH", "none", "VSIM", "@v", "9", "KNN", "2", "K", "1"])[3][0]
    assert client.pipeline("TS.ADD raw 21 1 ON_DUPLICATE LAST", "TS.GET sum") == [21, [10, "4"]]
    assert cluster.plain(0).pipeline("FT._LIST", "FT._DICTLIST") == [[], []]


def holders(cluster: PlainCluster) -> list[object]:
    return [node for node in cluster.alive if cluster.ask(node, "FT._DATABASES")]


def test_all_works_while_another_shard_is_dead_also_in_transactions_and_scripts():
    cluster = PlainCluster(0)
    cluster.shards[2][0].kill()
    began_ms, client = cluster.scheduler.now, cluster.plain(1)
    replies = client.pipeline("MULTI", *DEFINE, *ANSWERS, "EXEC")[-1]
    assert list(map(str, replies[len(DEFINE) :])) == list(map(str, ANSWERS.values()))
    assert_works(cluster)
    assert client("EVAL", "return redis.call('FT.SEARCH','i','@g:{x}','NOCONTENT')", 0) == [1, "a"]
    (_, first), cursor = client(*["FT.AGGREGATE", "i", "*", "LOAD", "1", "g", "WITHCURSOR", "COUNT", "1"])
    (_, second), end = cluster.plain(1, cluster.home(1))("FT.CURSOR", "READ", "i", cursor)
    assert (sorted([first, second]), end) == ([["g", "x"], ["g", "y"]], 0)
    assert cluster.scheduler.now - began_ms < 2000


def test_each_database_has_its_own_names_and_a_flush_drops_only_those():
    cluster = PlainCluster()
    cluster.move(home_slot(2), cluster.home(1))
    clients = [cluster.plain(number) for number in range(3)]
    for n, client in enumerate(clients):
        lines = f"FT.CREATE i SCHEMA f{n} TAG", f"HSET k f{n} {n}", f"FT.DICTADD d w{n}"
        assert client.pipeline(*lines) == ["OK", 1, 1]
        client("FT.SYNUPDATE", "i", "g", f"s{n}")
    cluster.run(3000)  # the shards compare the definitions of database 0
    for n, client in enumerate(clients):
        assert client("FT.SYNDUMP", "i") == [f"s{n}", ["g"]]
        assert client.pipeline(f"FT.TAGVALS i f{n}", "FT.DICTDUMP d") == [[f"{n}"], [f"w{n}"]]
    clients[1]("FLUSHDB")
    assert [len(client("FT._DEFINITIONS")) for client in clients] == [2, 0, 2]
    assert [client("FT._DICTLIST") for client in clients] == [["d"], [], ["d"]]
    clients[0]("FLUSHDB")
    assert [client("FT._LIST") for client in clients] == [[], [], ["i"]]
    clients[0]("FLUSHALL")
    cluster.run(100)
    assert not holders(cluster)


def test_definitions_follow_the_stream_a_full_sync_and_a_move():
    cluster = PlainCluster()
    define(cluster)
    first, second = cluster.shards[1]
    cluster.fail_over(first)
    assert_works(cluster)
    first.kill()
    first.storage.files.pop("dump.rdb", None)
    first.start()
    cluster.run_until(cluster.is_settled, "it has synced")
    cluster.fail_over(second)
    assert_works(cluster)
    cluster.move(home_slot(1), cluster.shards[2][0])
    assert holders(cluster) == cluster.shards[2]
    assert_works(cluster)
    cluster.fail_over(cluster.home(1))
    assert_works(cluster)


@pytest.mark.parametrize(
    ("command", "directives"),
    [
        ("SAVE", {}),
        ("PING", {"appendonly": True}),
        ("BGREWRITEAOF", {"appendonly": True}),
        ("BGREWRITEAOF", {"appendonly": True, "aof_use_rdb_preamble": False}),
    ],
)
def test_after_a_move_and_a_restart_only_the_target_has_the_definitions(command, directives):
    cluster = PlainCluster(0, **directives)
    define(cluster)
    cluster.move(home_slot(1), cluster.nodes[2])
    for node in cluster.nodes[1:]:
        cluster.ask(node, command)
        cluster.run(300)
        node.kill()
        node.start()
    cluster.run_until(cluster.is_settled, "both are back")
    assert holders(cluster) == [cluster.nodes[2]]
    assert_works(cluster)


def test_a_page_of_a_cursor_is_not_skipped_when_a_link_breaks():
    cluster = PlainCluster(0)
    _, cursor = (client := define(cluster)).pipeline("FT.AGGREGATE i * LOAD 1 g WITHCURSOR COUNT 1")[0]
    runs = []

    def break_link(session, *arguments):
        runs.append(arguments)
        session.close_after_reply()
        return NO_REPLY

    cluster.home(1).server.table.entries[b"ft.cursor"].handler = break_link
    client.send("FT.CURSOR", "READ", "i", cursor)
    cluster.run(1000)
    assert len(runs) == 1


def test_key_patterns_and_maxmemory_apply():
    cluster = PlainCluster(0)
    client = define(cluster)
    client.pipeline("ACL SETUSER ada on nopass +@all ~a", "AUTH ada x")
    for line in ("FT.SEARCH i tea", "FT.DROPINDEX i", "FT.ALIASDEL alias", "TS.MGET FILTER l=x"):
        assert client(*line.split()).startswith("NOPERM")
    client("ACL", "SETUSER", "ada", "~*")
    cluster.ask(cluster.home(1), "CONFIG", "SET", "maxmemory", 1)
    assert client("FT.CREATE", "j", "SCHEMA", "t", "TEXT").startswith("OOM")
    assert client.pipeline("FT.DROPINDEX i DD", "EXISTS a b") == ["OK", 0]


@pytest.mark.parametrize("database", [0, 1])
def test_a_user_without_its_keys_cannot_use_an_index_of_database_0(database):
    cluster = PlainCluster(0)
    share_index(cluster, "")
    for node in cluster.nodes:
        cluster.ask(node, "ACL", "SETUSER", "ada", "on", "nopass", "+@all", "~mine:*")
    client = cluster.plain(database)
    client("AUTH", "ada", "x")
    lines = (
        "FT.SEARCH i *",
        "FT.DROPINDEX i",
        "FT.DROPINDEX i DD",
        "FT.CREATE alias PREFIX 1 mine: SCHEMA t TAG",
    )
    assert all(reply.startswith("NOPERM") for reply in client.pipeline(*lines))
    assert client("FT._LIST") == ["i"]


def test_a_whole_database_queries_an_index_of_database_0_unless_it_has_its_own():
    cluster = PlainCluster(0)
    spread, whole = cluster.plain(), cluster.plain(1)
    spread.pipeline("FT.CREATE i SCHEMA t TEXT", "HSET zero t tea")
    lines = "HSET one t tea", "FT.SEARCH i tea NOCONTENT", "FT.AGGREGATE i tea LOAD 1 t", "FT._LIST"
    assert whole.pipeline(*lines)[1:] == [[1, "one"], [1, ["t", "tea"]], ["i"]]
    assert whole.pipeline("FT.CREATE i SCHEMA u TEXT", "FT.SEARCH i tea") == ["OK", [0]]
    assert spread("FT.DROPINDEX", "i", "DD") == "OK" and whole("EXISTS", "one") == 1


def share_index(cluster: PlainCluster, options: str = "", documents: int = 1) -> PlainConnection:
    """Define an index in database 0, with documents there and in two whole databases. Connects to 1."""
    cluster.move(home_slot(2), cluster.home(1))
    cluster.plain().pipeline(f"FT.CREATE i PREFIX 1 d {options} SCHEMA t TEXT", "FT.ALIASADD alias i")
    for database, count in enumerate((9, documents, 9)):
        cluster.plain(database).pipeline("HSET other t x", *(f"HSET d{n} t word{n}" for n in range(count)))
    cluster.run(500)
    return cluster.plain(1)


def assert_dropped(cluster: PlainCluster, keys_left: int) -> None:
    assert [cluster.plain(database)("DBSIZE") for database in range(3)] == [10, keys_left, 10]
    assert not any(cluster.ask(node, "FT._DEFINITIONS") for node in cluster.alive)


@pytest.mark.parametrize(
    ("options", "commands", "keys_left"),
    [
        ("", "FT.DROPINDEX i", 2),
        ("TEMPORARY 1000", "FT.DROPINDEX i", 2),
        ("", "FT.DROPINDEX alias DD", 1),
        ("", "FT.DROP i", 1),
        ("", "MULTI;FT.DROPINDEX i DD;EXEC", 1),
        ("", "EVAL redis.call('FT.DROPINDEX','i','DD') 0", 1),
    ],
)
def test_a_database_without_indexes_drops_one_of_database_0_for_good(options, commands, keys_left):
    cluster = PlainCluster(appendonly=True)
    client = share_index(cluster, options)
    assert client("FT._LIST") == ["i"]
    assert client.pipeline(*commands.split(";"))[-1] in ("OK", ["OK"], None)
    assert client("FT._LIST") == []
    cluster.run(2000)  # a transaction cannot wait for the other shards
    assert_dropped(cluster, keys_left)
    cluster.fail_over(cluster.home(1))
    assert_dropped(cluster, keys_left)
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    cluster.run(100)
    cluster.run_until(cluster.is_settled, "all are back")
    assert_dropped(cluster, keys_left)


@pytest.mark.parametrize("name", ["i", "alias"])
def test_a_retried_drop_of_an_own_index_spares_that_of_database_0_also_after_a_failover(name):
    cluster = PlainCluster()
    client = share_index(cluster)
    client.pipeline("FT.CREATE i PREFIX 1 own SCHEMA t TEXT", "FT.ALIASADD alias i")
    assert client("FT.DROPINDEX", name, "DD") == "OK"
    assert "Unknown Index" in str(client.pipeline(f"FT.DROPINDEX {name} DD"))
    cluster.run(100)
    cluster.fail_over(cluster.home(1))
    assert "Unknown Index" in str(cluster.plain(1).pipeline(f"FT.DROPINDEX {name} DD"))
    assert cluster.plain(1)("DBSIZE") == 2
    assert cluster.plain()("FT._LIST") == ["i"]


@pytest.mark.parametrize(
    ("command", "directives"),
    [
        ("SAVE", {}),
        ("PING", {"appendonly": True}),
        ("BGREWRITEAOF", {"appendonly": True, "aof_use_rdb_preamble": False}),
    ],
)
def test_a_retried_drop_deletes_no_further_keys_after_a_move_and_a_restart(command, directives):
    cluster = PlainCluster(0, **directives)
    replies = share_index(cluster).pipeline("FT.CREATE i PREFIX 1 own SCHEMA t TEXT", "FT.DROPINDEX i DD")
    assert replies == ["OK", "OK"]
    home = cluster.nodes[2]
    cluster.move(home_slot(1), home)
    cluster.ask(home, command)
    cluster.run(300)
    home.kill()
    home.start()
    cluster.run_until(cluster.is_settled, "it is back")
    client = cluster.plain(1)
    assert client.pipeline("FT.DROPINDEX i DD", "DBSIZE") == ["Unknown Index name", 2]
    assert not holders(cluster), "tools have nothing to copy"
    assert client.pipeline("FLUSHDB", "FT.DROPINDEX i") == ["OK", "OK"]


def test_such_a_drop_replies_when_all_shards_have_it_and_its_many_documents_are_gone():
    cluster = PlainCluster(0)
    client = share_index(cluster, documents=2000)
    assert client("FT.DROPINDEX", "i", "DD") == "OK"
    assert len(cluster.home(1).server.keyspace.databases[1]) == 1
    assert_dropped(cluster, 1)


def test_a_replica_completes_the_deletions_of_such_a_drop():
    cluster = PlainCluster()
    client = share_index(cluster, documents=2000)
    primary, replica = cluster.shards[1]
    primary.server.table.entries[b"ft._dropstep"].handler = refuse_step
    client.send("FT.DROPINDEX", "i", "DD")
    cluster.run(100)
    primary.kill()
    assert len(replica.server.keyspace.databases[1]) == 2001
    cluster.run_until(cluster.is_settled, "the replica takes over")
    cluster.run(2000)
    assert_dropped(cluster, 1)


def refuse_step(session):
    raise CommandError("ERR not now")


def test_an_own_index_a_flush_or_a_wrong_option_leaves_the_indexes_of_database_0():
    cluster = PlainCluster(0)
    client = share_index(cluster)
    assert client.pipeline("FT.DROPINDEX i DDD", "DBSIZE") == ["Unknown argument `DDD`", 2]
    assert client("FT._DEFINITIONS") == [], "tools would copy them as its own"
    lines = "FT.CREATE own SCHEMA t TAG", "FT._LIST", "FT.DROPINDEX i DD"
    assert client.pipeline(*lines) == ["OK", ["own"], "Unknown Index name"]
    assert client.pipeline("FLUSHDB", "FLUSHDB", "FT._LIST") == ["OK", "OK", ["i"]]
    assert cluster.plain()("FT.SEARCH", "alias", "*", "LIMIT", 0, 0) == [9]

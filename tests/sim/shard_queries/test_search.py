"""Search in a cluster: definitions reach every shard, and any node answers for all of them."""

from __future__ import annotations

from array import array

import pytest
from hiredis import ReplyError

from shoal.cluster.slots import SLOT_COUNT
from shoal.node.modules.search.cluster import versions
from shoal.node.modules.search.query import patterns, progress
from shoal.node.modules.search.schema import dropping
from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.server.jobs import index_filling
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import PORT
from tests.sim.shard_queries.commands import error_of, open_slot
from tests.sim.shard_queries.indexed_cluster import (
    COUNT,
    CREATE,
    definitions,
    documents,
    filled,
    stop,
    wait_for,
)
from tests.unit.server.client import World


def test_any_node_replies_as_a_single_node_with_all_documents_would():
    cluster, single = filled((1, 0, 0)), World().client()
    for command in (*documents(30), CREATE):
        single(*command)
    cluster.ask(cluster.nodes[2], *CREATE)
    cluster.run(20)
    near = "PARAMS", 2, "p", array("f", [500, 500]).tobytes(), "DIALECT", 2
    groups = "GROUPBY", 1, "@color", "REDUCE", "AVG", 1, "@n", "AS", "mean", "SORTBY", 2, "@mean", "DESC"
    queries = [
        COUNT,
        ("FT.SEARCH", "docs", "@color:{red|blue}", "SORTBY", "n", "DESC", "LIMIT", 7, 5, "RETURN", 1, "n"),
        ("FT.SEARCH", "docs", "@n:[5 25]=>[KNN 4 @v $p AS d]", "SORTBY", "d", "RETURN", 1, "d", *near),
        ("FT.SEARCH", "docs", "*=>[KNN 4 @v $p]", "SORTBY", "n", "NOCONTENT", "LIMIT", 1, 2, *near),
        ("FT.AGGREGATE", "docs", "*", *groups),
        ("FT.TAGVALS", "docs", "color"),
        ("FT.SEARCH", "docs", "@color:{"),
    ]
    for node in cluster.nodes:
        assert list(map(str, cluster.ask_all(node, queries))) == [str(single(*each)) for each in queries]
        info = cluster.ask(node, "FT.INFO", "docs")
        assert int(info[info.index("num_docs") + 1]) == 30


def test_sums_without_numbers_and_vectors_with_nan_are_merged_across_shards():
    cluster = filled((0, 0, 0))
    node = cluster.nodes[0]
    vector = "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2"
    cluster.ask(
        node, "FT.CREATE", "i", "SCHEMA", "color", "TAG", "n", "NUMERIC", "no", "NUMERIC", "v", *vector
    )
    cluster.run(500)
    for other in cluster.nodes:
        slot = next(slot for slot in range(SLOT_COUNT) if cluster.owner_of(slot) is other)
        cluster.ask(other, "HSET", tag_of(slot), "v", array("f", [float("nan"), 0]).tobytes())
    sums = "REDUCE", "SUM", 1, "@n", "AS", "a", "REDUCE", "SUM", 1, "@no", "AS", "b"
    assert cluster.ask(node, "FT.AGGREGATE", "i", "*", "GROUPBY", 0, *sums)[1] == ["a", "435", "b", "nan"]
    near = "PARAMS", 2, "p", array("f", [0, 0]).tobytes(), "DIALECT", 2, "RETURN", 1, "d", "LIMIT", 0, 99
    for count, nans in ((30, 0), (32, 2)):
        reply = cluster.ask(node, "FT.SEARCH", "i", f"*=>[KNN {count} @v $p AS d]", *near)
        assert (reply[0], reply[2::2].count(["d", "nan"])) == (count, nans)


@pytest.mark.parametrize("replicas", [(0,), (0, 0, 0)])
def test_a_search_may_pause_on_each_shard(replicas, monkeypatch):
    cluster, query = filled(replicas), ("FT.SEARCH", "docs", "@color:{*re*}", "SORTBY", "n", "DIALECT", 2)
    cluster.ask(cluster.nodes[0], *CREATE)
    cluster.run(500)
    at_once = cluster.ask(cluster.nodes[0], *query)
    monkeypatch.setattr(patterns, "_BATCH", 1)
    monkeypatch.setattr(progress, "ATTEMPT_NS", -1)
    assert at_once[0] == 20 and cluster.ask(cluster.nodes[0], *query) == at_once


def test_a_cursor_reads_the_rows_of_all_shards():
    cluster = filled()
    node = cluster.nodes[1]
    cluster.ask(node, *CREATE)
    page, cursor = cluster.ask(node, "FT.AGGREGATE", "docs", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 7)
    rows = page[1:]
    while cursor:
        page, cursor = cluster.ask(node, "FT.CURSOR", "READ", "docs", cursor)
        rows += page[1:]
    assert sorted(int(n) for _, n in rows) == list(range(30))


def test_a_definition_is_on_every_primary_when_its_command_returns():
    cluster = Cluster(1, (1, 0, 0))
    first, replica, second, third = cluster.nodes
    for node, command, expected in [
        (first, CREATE, {"docs": 3}),
        (second, ("FT.ALIASADD", "other", "docs"), {"docs": 3, "other": "docs"}),
        (third, ("FT.ALTER", "other", "SCHEMA", "ADD", "text", "TEXT"), {"docs": 4, "other": "docs"}),
        (first, ("FT.ALIASDEL", "other"), {"docs": 4}),
        (first, ("FT.ALIASUPDATE", "other", "docs"), {"docs": 4, "other": "docs"}),
        (second, ("FT.DROPINDEX", "docs"), {}),
        (third, CREATE, {"docs": 3}),
    ]:
        assert cluster.ask(node, *command) == "OK"
        assert [definitions(each) for each in (first, second, third)] == [expected] * 3
        cluster.run(20)
        assert definitions(replica) == expected
    assert error_of(cluster, second, *CREATE) == "Index already exists"


def test_a_definition_in_a_transaction_spreads_afterwards():
    cluster = filled()
    assert cluster.ask_all(cluster.nodes[0], [("MULTI",), CREATE, ("EXEC",)])[-1] == ["OK"]
    assert cluster.ask(cluster.nodes[0], *COUNT) == [30]


def test_two_nodes_that_create_one_name_at_once_agree():
    cluster = Cluster(1)
    cluster.connect(cluster.nodes[0]).send(CREATE)
    cluster.connect(cluster.nodes[1]).send(("FT.CREATE", "docs", "SCHEMA", "color", "TAG"))
    cluster.run(100)
    wait_for(cluster, definitions(cluster.nodes[2]))
    assert cluster.ask(cluster.nodes[0], *COUNT) == [0]


@pytest.mark.parametrize(
    "files",
    [{"save": ((3600, 1),)}, {"appendonly": True}, {"appendonly": True, "aof_use_rdb_preamble": False}],
    ids=["snapshot", "AOF", "AOF of commands"],
)
def test_a_shard_that_was_down_catches_up_and_a_dropped_index_stays_dropped(files):
    cluster = Cluster(1, **files)
    first, second, absent = cluster.nodes
    cluster.ask_all(first, [("FT.CREATE", "old", "SCHEMA", "a", "TAG"), ("FT.ALIASADD", "alias", "old")])
    stop(cluster, absent)
    assert cluster.ask_all(first, [("FT.DROPINDEX", "old"), CREATE]) == ["OK", "OK"]
    for node in (first, second):
        if node.server.config.appendonly:
            cluster.ask(node, "BGREWRITEAOF")
            cluster.run(300)
        stop(cluster, node)
    absent.start()
    cluster.run(100)
    assert cluster.ask(absent, "FT.ALTER", "alias", "SCHEMA", "ADD", "b", "TAG") == "OK"
    for node in (first, second):
        node.start()
    wait_for(cluster, {"docs": 3})


def test_a_drop_wins_although_its_node_has_a_slow_clock():
    cluster = Cluster(1)
    cluster.nodes[0].clock_skew_ms = 3_600_000
    cluster.ask(cluster.nodes[0], *CREATE)
    cluster.ask(cluster.nodes[1], "FT.DROPINDEX", "docs")
    wait_for(cluster, {})


def test_a_drop_wins_although_its_node_has_missed_the_changes_before_it():
    """A timestamp that only counted would lose here."""
    cluster = Cluster(1, appendonly=True)
    first, _, absent = cluster.nodes
    cluster.ask(first, *CREATE)
    stop(cluster, absent)
    cluster.ask_all(first, [("FT.DROPINDEX", "docs"), ("FT.CREATE", "docs", "SCHEMA", "n", "NUMERIC")])
    absent.start()
    cluster.run(30)
    assert definitions(absent) == {"docs": 3}
    cluster.ask(absent, "FT.DROPINDEX", "docs")
    wait_for(cluster, {})


def test_a_node_that_joins_gets_the_definitions_and_indexes_the_slots_that_it_receives():
    cluster = filled()
    first = cluster.nodes[0]
    cluster.ask(first, *CREATE)
    new = cluster.add_node("10.0.9.9")
    cluster.ask(new, "CLUSTER", "MEET", *first.address)
    cluster.run_until(lambda: all(len(node.view.nodes) == 4 for node in cluster.nodes), "the nodes meet")
    cluster.run_until(cluster.is_settled, "the cluster is up")
    cluster.ask(first, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 4000, "NODE", new.id)
    cluster.run_until(lambda: new.view.myself.slot_count, "the slots move")
    assert len(new.server.keyspace) > 0
    assert cluster.ask(first, *COUNT) == cluster.ask(new, *COUNT) == [30]


def test_a_shard_that_got_an_index_late_answers_only_once_it_has_built_it(monkeypatch):
    monkeypatch.setattr(index_filling, "MAX_KEYS_PER_SLICE", 1)
    cluster = Cluster(1)
    first, late, _ = cluster.nodes
    cluster.ask_all(late, list(documents(300, tag_of(6000))))
    cluster.network.cut([node.host for node in cluster.nodes], [late.host], PORT)
    cluster.ask(first, *CREATE)
    for socket in cluster.network.sockets_of(late.host):
        if socket.port == PORT:
            socket.reset()
    cluster.network.heal()
    assert cluster.ask(first, *COUNT) == [300]


def test_a_node_that_stalls_in_a_command_still_waits_for_the_other_shards():
    """A real node stalls while it imports the module."""
    cluster = filled((0, 0), cluster_allow_reads_when_down=True)
    other, slow = cluster.nodes

    def ask_with_a_stall(command):
        replies, client = [], cluster.connect(slow)
        client.exchange([command], replies.extend)
        sessions = slow.server.context.sessions.values()
        cluster.run_until(lambda: any(each.blocked for each in sessions), "it asks the shards", every_ms=1)
        slow.pause()
        cluster.run(5000)
        slow.resume()
        cluster.run_until(lambda: replies, "it replies", every_ms=1)
        return replies[0]

    ask_with_a_stall(CREATE)
    assert definitions(other) == {"docs": 3}
    assert ask_with_a_stall(COUNT) == [30]


def test_a_node_that_stalls_again_and_again_still_gives_up_on_a_silent_shard():
    cluster = filled((0, 0), cluster_allow_reads_when_down=True, cluster_node_timeout=15_000)
    silent, busy = cluster.nodes
    cluster.ask(busy, *CREATE)
    replies, client = [], cluster.connect(busy)
    silent.pause()
    client.exchange([(*COUNT, "TIMEOUT", 1000)], replies.extend)
    for _ in range(4):
        cluster.run(20)
        busy.pause()
        cluster.run(600)
        busy.resume()
    cluster.run(20)
    assert "TRYAGAIN" in str(replies)


def test_an_index_is_complete_after_a_restart(monkeypatch):
    monkeypatch.setattr(index_filling, "MAX_KEYS_PER_SLICE", 1)
    cluster = filled((0,), size=300, appendonly=True)
    (node,) = cluster.nodes
    cluster.ask(node, *CREATE)
    node.kill()
    indexed = []
    node.on_start = lambda node: indexed.append(node.server.keyspace.fills_indexes)
    node.start()
    cluster.run_until(lambda: indexed, "it has loaded")
    assert indexed == [False] and definitions(node) == {"docs": 3}


@pytest.mark.parametrize("pause_ms", [1200, 5000])
@pytest.mark.parametrize("flushed", [2, 3])
def test_a_flush_drops_the_indexes_only_if_it_reaches_all_shards(flushed, pause_ms):
    cluster = filled((1, 0, 0))
    primaries = [primary for primary, *_ in cluster.shards]
    cluster.ask_all(primaries[0], [CREATE, ("FT.ALIASADD", "alias", "docs")])
    for node in primaries[:flushed]:
        cluster.ask(node, "FLUSHALL")
        cluster.run(pause_ms)
    wait_for(cluster, {} if flushed == 3 else {"docs": 3, "alias": "docs"})
    if flushed == 3:
        cluster.ask(primaries[1], *CREATE)
    assert cluster.ask(primaries[0], *COUNT) == [len(primaries[2].server.keyspace)]


@pytest.mark.parametrize("reason", ["created later", "has a document"])
def test_an_index_outlives_a_slow_flush_of_all_shards(reason):
    cluster = filled((0, 0))
    first, second = (primary for primary, *_ in cluster.shards)
    cluster.ask(first, *CREATE)
    cluster.ask(first, "FLUSHALL")
    wait_for(cluster, {"docs": 3})
    if reason == "created later":
        cluster.ask_all(first, [("FT.DROPINDEX", "docs"), CREATE])
    elif reason == "has a document":
        cluster.ask(first, "HSET", tag_of(0), "n", 1)
    cluster.ask(second, "FLUSHALL")
    wait_for(cluster, {"docs": 3})


def test_an_index_can_be_created_again_right_after_a_slow_flush_of_all_shards():
    cluster = filled((0, 0))
    first, second = (primary for primary, *_ in cluster.shards)
    cluster.ask_all(first, [CREATE, ("FT.ALIASADD", "alias", "docs"), ("FLUSHALL",)])
    wait_for(cluster, {"docs": 3, "alias": "docs"})
    again = [("FT.CREATE", "docs", "SCHEMA", "n", "NUMERIC")]
    assert "already exists" in str(cluster.ask_all(first, again))
    first.server.keyspace.module_data[versions.Versions].next_comparison_ms += 2000
    cluster.ask(second, "FLUSHALL")
    assert "OK" in str(cluster.ask_all(first, again))
    wait_for(cluster, {"docs": 1})


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize(
    ("then", "expected"),
    [(("PING",), {}), (("HSET", tag_of(0), "n", 1), {}), (CREATE, {"docs": 3})],
    ids=["nothing", "a write", "the same index"],
)
def test_a_primary_without_slots_does_not_undo_a_flush_of_all_shards(shards, then, expected):
    cluster = Cluster(1, (0,) * (shards + 1), [SLOT_COUNT // shards] * shards + [0])
    cluster.ask_all(cluster.nodes[0], [CREATE, ("FT.ALIASADD", "alias", "docs")])
    for node in cluster.nodes[:shards]:
        cluster.ask(node, "FLUSHALL")
    cluster.ask(cluster.nodes[0], *then)
    cluster.run(2 * versions.RETURN_MS)
    wait_for(cluster, expected)


@pytest.mark.parametrize("flushed", [(), (0,), (2,), (0, 2), (0, 1)], ids=str)
def test_only_the_primaries_with_slots_count_in_a_slow_flush(flushed):
    cluster = Cluster(1, (0, 0, 0), [SLOT_COUNT // 2, SLOT_COUNT // 2, 0])
    cluster.ask_all(cluster.nodes[2], [CREATE, ("FT.ALIASADD", "alias", "docs")])
    for number in flushed:
        cluster.ask(cluster.nodes[number], "FLUSHALL")
        cluster.run(2 * versions.RETURN_MS)
    wait_for(cluster, {} if flushed == (0, 1) else {"docs": 3, "alias": "docs"})


def test_the_flush_of_a_primary_without_slots_does_not_count_once_it_has_them_all():
    cluster = Cluster(1, (0, 0), [SLOT_COUNT, 0], cluster_allow_replica_migration=False)
    old, new = cluster.nodes
    cluster.ask(old, *CREATE)
    cluster.ask(new, "FLUSHALL")
    wait_for(cluster, {"docs": 3})
    cluster.ask(old, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, SLOT_COUNT - 1, "NODE", new.id)
    cluster.run_until(lambda: new.view.myself.slot_count, "the slots move")
    wait_for(cluster, {"docs": 3})


def test_a_cluster_without_slots_keeps_its_indexes():
    cluster = Cluster(1, (0, 0))
    for node in cluster.nodes:
        cluster.ask(node, "CLUSTER", "DELSLOTSRANGE", 0, SLOT_COUNT - 1)
    cluster.ask_all(cluster.nodes[0], [("MULTI",), CREATE, ("EXEC",)])
    wait_for(cluster, {"docs": 3})


def test_only_the_newest_dropped_names_are_remembered(monkeypatch):
    monkeypatch.setattr(versions, "MAX_DROPPED", 2)
    cluster = Cluster(1, (0, 0))
    cluster.ask(cluster.nodes[0], *CREATE)
    for name in "abcd":
        cluster.ask_all(cluster.nodes[0], [("FT.CREATE", name, "SCHEMA", "f", "TAG"), ("FT.DROPINDEX", name)])
    wait_for(cluster, {"docs": 3})
    for node in cluster.nodes:
        timestamps = node.server.keyspace.module_data[versions.Versions].timestamps
        assert [name for _, name in timestamps] == [b"docs", b"c", b"d"]


@pytest.mark.parametrize("at_once", [0, dropping.MAX_BYTES_AT_ONCE])
def test_dropindex_dd_needs_all_documents_and_deletes_them_on_all_shards(at_once, monkeypatch):
    monkeypatch.setattr(dropping, "MAX_BYTES_AT_ONCE", at_once)
    cluster = filled((1, 0, 0))
    source, replica, target, third = cluster.nodes
    cluster.ask_all(source, list(documents(4, f"{tag_of(0)}doc:2")))
    open_slot(cluster, 0, source, target)
    cluster.ask(source, "MIGRATE", *target.address, f"{tag_of(0)}doc:20", 0, 1000)
    cluster.ask_all(third, [CREATE, ("FT.ALIASADD", "alias", "docs")])
    user = "ACL", "SETUSER", "ada", "on", "nopass", "+@search", "~*doc:2*", "%R~doc:1"
    commands = ("AUTH", "ada", "any"), COUNT, ("FT.DROPINDEX", "alias", "DD")
    assert all(str(reply).startswith("NOPERM") for reply in cluster.ask_all(third, [user, *commands])[2:])
    assert cluster.ask_all(third, [(*user, "~*"), *commands])[2:] == [[34], "OK"]
    assert not any(len(node.server.keyspace) for node in (source, target, third))
    wait_for(cluster, {})
    assert len(replica.server.keyspace) == len(source.server.keyspace)


@pytest.mark.parametrize("replicas", [(1,), (1, 0, 0)])
def test_dropindex_dd_replies_when_all_shards_have_taken_their_steps(replicas, monkeypatch):
    monkeypatch.setattr(dropping, "MAX_BYTES_AT_ONCE", 0)
    monkeypatch.setattr(dropping, "MAX_KEYS_PER_STEP", 2)
    cluster = filled(replicas)
    assert cluster.ask_all(cluster.nodes[0], [CREATE, ("FT.DROPINDEX", "docs", "DD")]) == ["OK", "OK"]
    assert not any(len(primary.server.keyspace) for primary, *_ in cluster.shards)
    wait_for(cluster, {})
    assert not len(cluster.nodes[1].server.keyspace)
    assert not any(node.server.keyspace.module_data[Catalog].drops for node in cluster.nodes)


def test_one_shard_searches_and_drops_in_a_transaction():
    cluster = filled((1,))
    commands = [("MULTI",), CREATE, COUNT, ("FT.DROPINDEX", "docs", "DD"), ("DBSIZE",), ("EXEC",)]
    assert cluster.ask_all(cluster.nodes[0], commands)[-1] == ["OK", [30], "OK", 0]
    wait_for(cluster, {})
    assert len(cluster.nodes[1].server.keyspace) == 0
    assert not any(node.server.slot_migrations.links.by_id for node in cluster.nodes)


def test_a_dead_shard_fails_a_search_unless_some_shards_are_enough():
    cluster = filled(cluster_require_full_coverage=False)
    first, dead, _ = cluster.nodes
    cluster.ask(first, *CREATE)
    dead.kill()
    cluster.run(3000)
    _, error, partial = cluster.ask_all(first, [("HELLO", 3), COUNT, (*COUNT, "SOMESHARDS")])
    assert isinstance(error, ReplyError) and str(error) == "CLUSTERDOWN The shard of 10.0.1.0:6379 is down"
    assert partial["total_results"] == 30 - len(dead.server.keyspace)
    assert partial["warning"] == ["Some shards have not answered"]


def test_records_have_the_order_and_the_digest_of_earlier_releases():
    """A node of commit 254432aa gave this digest. With another, a mixed cluster would never come to rest."""
    cluster, words = Cluster(1, (0,)), (3, "SCHEMA", "n", "NUMERIC")
    newer = "INDEX", "docs", 5, *words, "ALIAS", "alias", 6, 1, "docs", "INDEX", "old", 7, 0
    older = "INDEX", "docs", 5, 0, "ALIAS", "alias", 5, 0, "INDEX", "old", 6, *words
    commands = [("FT._SYNC", "NOW", *newer), ("FT._SYNC", "LATE", *older), ("FT._DIGEST",)]
    assert cluster.ask_all(cluster.nodes[0], commands) == ["OK", "OK", "f17819adf9df66c538564916d0994293"]


def test_malformed_records_change_nothing():
    cluster = Cluster(1, (0,))
    (node,) = cluster.nodes
    good = "INDEX", "good", 1, 3, "SCHEMA", "f", "TAG"
    for bad in (
        ("INDEX", "x", 1, 1, "SCHEMA"),
        ("ALIAS", "x", 1, 2, "a", "b"),
        ("INDEX", "x", -1, 0),
        ("x",),
    ):
        error_of(cluster, node, "FT._SYNC", "NOW", *good, *bad)
    assert definitions(node) == {}

"""An index with TEMPORARY ends with its documents, on a single node and in a cluster."""

from __future__ import annotations

import pytest

from tests.modules.search.support import Searcher
from tests.sim.plain.plain_cluster import PlainCluster
from tests.sim.shard_queries.indexed_cluster import definitions, filled, stop, wait_for

CREATE = "FT.CREATE i TEMPORARY 2 PREFIX 1 doc: SCHEMA color TAG"


@pytest.fixture
def node():
    node = Searcher()
    for line in (CREATE, "HSET doc:1 color red", "HSET other color red"):
        node.run(line)
    return node


def after(node, ms):
    for _ in range(ms // 100):
        node.turn()
    return len(node("FT._LIST")), node("DBSIZE")


@pytest.mark.parametrize("use", ["FT.SEARCH i *", "FT.AGGREGATE i *", "FT.INFO i", "HSET doc:1 color blue"])
def test_a_use_starts_the_time_again(node, use):
    assert after(node, 1500) == (1, 2)
    node.run(use)
    assert after(node, 1800) == (1, 2)
    assert after(node, 1500) == (0, 1)


def test_a_snapshot_has_the_option(node):
    node.run("DEBUG RELOAD")
    assert after(node, 1500) == (1, 2)
    assert after(node, 1800) == (0, 1)


@pytest.mark.parametrize(("line", "keys"), [("FT.DROPINDEX i", 1), ("FT.DROP i KEEPDOCS", 2)])
def test_a_drop_deletes_the_documents_unless_it_is_told_not_to(node, line, keys):
    node.run(line)
    assert after(node, 3000) == (0, keys)


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [(1,), (1, 0, 0)])
def test_writes_to_one_shard_keep_it_on_all(replicas):
    cluster = filled(replicas)
    first = cluster.shards[0][0]
    cluster.ask(first, *CREATE.split())
    for number in range(5):
        cluster.ask(first, "HSET", cluster.ask(first, "RANDOMKEY"), "color", number)
        cluster.run(1000)
    assert all(definitions(node) and cluster.ask(node, "DBSIZE") for node in cluster.nodes)
    wait_for(cluster, {})
    assert not any(cluster.ask(node, "DBSIZE") for node in cluster.nodes)


@pytest.mark.slow
def test_it_stays_while_a_shard_is_down():
    cluster = filled(cluster_require_full_coverage=False)
    cluster.ask(cluster.nodes[0], *CREATE.split())
    stop(cluster, cluster.nodes[2])
    cluster.run(20_000)
    assert all(definitions(node) and cluster.ask(node, "DBSIZE") for node in cluster.alive)


@pytest.mark.slow
def test_in_a_whole_database_the_time_starts_again_after_a_failover():
    cluster = PlainCluster()
    cluster.plain(0)("HSET", "doc:1", "color", "red")
    assert cluster.plain(1).pipeline(CREATE.replace("2", "6"), "HSET doc:1 color red") == ["OK", 1]
    cluster.run(4000)
    cluster.fail_over(cluster.home(1))
    cluster.run(3000)
    assert cluster.plain(1).pipeline("FT._LIST", "DBSIZE") == [["i"], 1]
    cluster.run(4500)
    assert cluster.plain(1).pipeline("FT._LIST", "DBSIZE") == [[], 0]
    assert cluster.plain(0)("EXISTS", "doc:1")


@pytest.mark.parametrize("command", ["FT.CREATE", "FT._RESTORE", "FT._CREATEIFNX"])
def test_a_user_cannot_have_the_keys_of_others_deleted(node, command):
    node.run("ACL SETUSER tenant on nopass %R~* ~own:* +@all")
    node.run("AUTH tenant any")
    with pytest.raises(AssertionError, match="NOPERM"):
        node.run(f"{command} j TEMPORARY 1 SCHEMA color TAG")


def test_the_aof_has_the_option_and_the_end():
    node, copy = Searcher(), Searcher()
    node.start_aof()
    node.run(CREATE)
    node.run("HSET doc:1 color red")
    copy.load_aof(node.take_aof())
    assert b"TEMPORARY" in copy("FT._DEFINITIONS")[0]
    after(node, 3500)
    copy.load_aof(node.take_aof())
    assert after(copy, 0) == (0, 0)

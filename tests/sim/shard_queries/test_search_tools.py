"""FT.PROFILE and the old commands of search in a cluster."""

from __future__ import annotations

from shoal.cluster.slots import key_slot
from tests.sim.plain.plain_cluster import KEYS, PlainCluster
from tests.sim.shard_queries.commands import error_of
from tests.sim.shard_queries.indexed_cluster import COUNT, CREATE, filled, wait_for


def by_name(words):
    return dict(zip(words[::2], words[1::2], strict=True))


def test_each_shard_has_a_profile():
    cluster, query = filled(), "@n:[0 9] ~(" * 12 + "@color:{red}" + ")" * 12
    cluster.ask(cluster.nodes[0], *CREATE)
    for kind in ("SEARCH", "AGGREGATE"):
        _, profile = cluster.ask(cluster.nodes[1], "FT.PROFILE", "docs", kind, "QUERY", query, "DIALECT", 2)
        roots = [by_name(by_name(shard)["Iterators profile"]) for shard in by_name(profile)["Shards"]]
        assert (len(roots), sum(root["Counter"] for root in roots)) == (3, 10)


def test_a_document_goes_to_the_shard_of_its_key_and_a_drop_to_all():
    cluster = filled((1, 0, 0))
    owner, other = cluster.owner_of(key_slot(b"b")), cluster.owner_of(key_slot(b"a"))
    cluster.ask(other, *CREATE)
    add = "FT.ADD", "docs", "b", 1, "PARTIAL", "FIELDS", "n", 1
    assert "MOVED" in error_of(cluster, other, *add)
    assert "SCORE_FIELD" in error_of(cluster, owner, *add[:3], "0.5", *add[4:])
    cluster.ask(owner, *add)
    assert (cluster.ask(owner, "FT.GET", "docs", "b"), cluster.ask(other, *COUNT)) == (["n", "1"], [31])
    cluster.ask(other, "FT.DROP", "docs")
    wait_for(cluster, {})
    assert [cluster.ask(node, "DBSIZE") for node in cluster.nodes] == [0] * 4


def test_the_plain_port_reaches_all_shards():
    cluster = PlainCluster()
    client = cluster.plain()
    client("FT.CREATE", "docs", "SCORE_FIELD", "rank", "SCHEMA", "t", "TEXT")
    for key in KEYS:
        assert client("FT.ADD", "docs", key, "0.5", "FIELDS", "t", f"x{key}") == "OK"
    assert client("FT.MGET", "docs", *KEYS) == [["t", f"x{key}"] for key in KEYS]
    assert client("FT.CONFIG", "SET", "MINPREFIX", 1) == "OK"
    assert client("FT.SEARCH", "docs", "x*", "LIMIT", 0, 0) == [3]
    assert client.info("INFO", "search")["search_minimal_term_prefix"] == "1"
    assert (client("FT.DROP", "docs"), client("DBSIZE")) == ("OK", 0)


def test_chinese_svs_and_skipped_synonyms_hold_on_all_shards():
    client = PlainCluster().plain()
    vector = "VECTOR SVS-VAMANA 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    client(*f"FT.CREATE docs LANGUAGE chinese SCHEMA t TEXT v {vector}".split())
    for key in KEYS:
        client("HSET", key, "t", "喜欢咖啡", "v", "1234")
    query = "coffee=>[KNN 5 @v $q]", "PARAMS", 2, "q", "1234", "DIALECT", 2, "LIMIT", 0, 0
    for options, count in (["SKIPINITIALSCAN"], 0), ([], 3):
        client("FT.SYNUPDATE", "docs", "drinks", *options, "coffee", "咖啡")
        assert client("FT.SEARCH", "docs", *query) == [count]

"""Synonyms reach every node of a cluster, and end with their index."""

from __future__ import annotations

import pytest

from shoal.node.modules.search.cluster import synonyms
from tests.sim.nodes.cluster import Cluster
from tests.sim.shard_queries.indexed_cluster import stop

CREATE = "FT.CREATE", "i", "SCHEMA", "t", "TEXT"


def words_on_each(cluster):
    return [sorted(cluster.ask(node, "FT.SYNDUMP", "i")[::2]) for node in cluster.alive]


def test_primaries_have_them_with_the_reply_and_after_a_transaction():
    cluster = Cluster(1, (1, 0, 0))
    first, second, third = (shard[0] for shard in cluster.shards)
    cluster.ask_all(first, [CREATE, ("FT.SYNUPDATE", "i", "g", "Boy")])
    assert cluster.ask(third, "FT.SYNDUMP", "i") == ["boy", ["g"]]
    assert cluster.ask_all(second, [("MULTI",), ("FT.SYNUPDATE", "i", "g", "kid"), ("EXEC",)])[-1] == ["OK"]
    cluster.ask(third, "FT.ALTER", "i", "SCHEMA", "ADD", "n", "NUMERIC")
    cluster.run(2500)
    assert words_on_each(cluster) == [["boy", "kid"]] * 4


@pytest.mark.parametrize("is_created_again", [False, True])
@pytest.mark.parametrize(
    "files",
    [{"save": ((3600, 1),)}, {"appendonly": True, "aof_use_rdb_preamble": False}],
    ids=["snapshot", "AOF"],
)
def test_changes_on_both_sides_of_an_outage_are_united_unless_the_index_is_new(files, is_created_again):
    cluster = Cluster(1, **files)
    first, second, absent = cluster.nodes
    cluster.ask_all(first, [CREATE, ("FT.SYNUPDATE", "i", "g", "boy")])
    stop(cluster, absent)
    if is_created_again:
        cluster.ask_all(first, [("FT.DROPINDEX", "i"), CREATE])
    assert cluster.ask(first, "FT.SYNUPDATE", "i", "g", "kid") == "OK"
    for node in (first, second):
        stop(cluster, node)
    absent.start()
    cluster.run(100)
    assert cluster.ask(absent, "FT.SYNUPDATE", "i", "g", "lad") == "OK"
    for node in (first, second):
        node.start()
    cluster.run(8000)
    assert words_on_each(cluster) == [["kid"] if is_created_again else ["boy", "kid", "lad"]] * 3


def test_a_shard_that_has_missed_one_synonym_is_not_sent_all(monkeypatch):
    cluster = Cluster(1, save=((3600, 1),))
    first, _, absent = cluster.nodes
    cluster.ask_all(first, [CREATE, ("FT.SYNUPDATE", "i", "g", *range(3000))])
    stop(cluster, absent)
    cluster.ask(first, "FT.SYNUPDATE", "i", "g", "kid")
    received, add = [], synonyms._add

    def counting(call, entry, group, words, skips):
        received.extend(words)
        add(call, entry, group, words, skips)

    monkeypatch.setattr(synonyms, "_add", counting)
    absent.start()
    cluster.run(6000)
    assert list(map(len, words_on_each(cluster))) == [3001] * 3
    assert 0 < len(received) < 1000


def test_a_flushed_shard_gets_those_of_many_indexes_within_seconds(monkeypatch):
    monkeypatch.setattr(synonyms, "PAIRS_PER_ROUND", 20)
    cluster, names = Cluster(1), [f"i{n}" for n in range(40)]
    first, _, flushed = cluster.nodes
    for name in names:
        cluster.ask_all(first, [("FT.CREATE", name, *CREATE[2:]), ("FT.SYNUPDATE", name, "g", "boy", "kid")])
    cluster.ask(flushed, "FLUSHALL")
    cluster.run(8000)
    assert [sorted(cluster.ask(flushed, "FT.SYNDUMP", name)[::2]) for name in names] == [["boy", "kid"]] * 40

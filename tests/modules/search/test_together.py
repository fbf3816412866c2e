"""Search with the other features of a node."""

from __future__ import annotations

import pytest

from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.persistence.module_encoding import encode_id
from shoal.node.resp.writer import encode_command
from shoal.type_kit.nodes import rest_of
from tests.modules.search.sample_index import NEAREST, SCHEMA, fill
from tests.modules.search.support import Searcher


@pytest.fixture
def node():
    node = Searcher()
    node.run(f"FT.CREATE i PREFIX 1 d: {SCHEMA}")
    fill(node, range(5))
    yield node
    node.check()


def finish_indexing(node):
    progress = []
    while (info := node("FT.INFO", "i"))[b"indexing"]:
        progress.append(info[b"percent_indexed"])
        node.turn()
    return progress


def test_an_expired_key_is_in_no_result_and_takes_no_place(node):
    node("PEXPIRE", "d:0", 5)
    node.keyspace.now_ms += 10
    assert node.keys(*NEAREST) == ["d:1", "d:2"]
    assert node.run("FT.SEARCH i tea LIMIT 0 0")[b"total_results"] == 4
    assert node.rows("FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT 0 AS c") == [{b"c": b"4"}]


def test_an_expired_field_is_not_returned_and_leaves_the_index(node):
    node.run("HPEXPIRE d:0 5 FIELDS 1 g")
    node.run("HPEXPIRE d:1 5 FIELDS 5 t g n v extra")
    node.keyspace.now_ms += 10
    assert all(b"g" not in row for row in node.rows("FT.SEARCH i '@n:[0 1]'"))
    assert node.keys("@g:{g0|g1}") == ["d:3", "d:4"]


def test_a_write_is_visible_within_its_transaction_and_script(node):
    for line in (
        "MULTI",
        "HSET d:0 g new",
        "FT.SEARCH i @g:{new} NOCONTENT",
        "HDEL d:0 g",
        "FT.SEARCH i @g:{new}",
    ):
        node.run(line)
    assert [reply[b"total_results"] for reply in node("EXEC")[1::2]] == [1, 0]
    script = "redis.call('HINCRBY', KEYS[1], 'n', 50) "
    script += "return redis.call('FT.SEARCH', 'i', '@n:[50 60]', 'NOCONTENT')"
    assert node("EVAL", script, 1, "d:1") == [1, b"d:1"]


def test_the_index_follows_whole_databases(node):
    node.run("SWAPDB 0 1")
    assert node.keys("tea") == []
    node.run("SELECT 1")
    node.run("MOVE d:0 0")
    assert len(node.keys("tea")) == 4
    node.run("FLUSHDB")
    fill(node, [7])
    assert node.keys("tea") == ["d:7"]


@pytest.mark.parametrize("flush", ["FLUSHALL", "FLUSHDB"])
def test_a_flush_deletes_the_indexes_also_on_a_replica(node, flush):
    replica = Searcher(2)
    catch_up = replica.follow(node)
    catch_up()
    node.run("FT.ALIASADD a i")
    node(flush)
    catch_up()
    assert not node("FT._LIST") and not replica("FT._LIST")
    node.run(f"FT.CREATE i {SCHEMA}")
    node.run("FT.ALIASADD a i")


@pytest.mark.slow
def test_a_full_node_evicts_documents_with_their_share_of_the_index():
    node = Searcher()
    node.run(f"FT.CREATE i {SCHEMA}")
    before = node.keyspace.data_bytes
    fill(node, range(1000))
    assert node.keyspace.data_bytes - before > node.index().memory_bytes() > 500_000
    node("CONFIG", "SET", "maxmemory", node.keyspace.data_bytes, "maxmemory-policy", "allkeys-lru")
    fill(node, range(1000, 2000))
    assert 500 < node("DBSIZE") < 1100
    assert sorted(node.keys("tea")) == sorted(key.decode() for key in node("KEYS", "*"))
    node.check()


@pytest.mark.slow
def test_existing_keys_are_indexed_in_steps_while_they_change():
    node = Searcher()
    fill(node, range(600))
    node.tick_ns = 10_000
    node.run(f"FT.CREATE i {SCHEMA}")
    node.run("DEL d:1")
    node.run("HSET d:2 t coffee")
    progress = finish_indexing(node)
    assert len(progress) > 2 and progress == sorted(progress) and progress[-1] < 1
    assert len(node.keys("tea")) == 598
    node.run("FT.ALTER i SCHEMA ADD extra TEXT")
    assert len(node.keys("tea")) == 598
    assert finish_indexing(node)
    assert len(node.keys("@extra:1")) == 299
    node.check()


def test_skipinitialscan_indexes_only_later_writes(node):
    node.run(f"FT.CREATE late SKIPINITIALSCAN {SCHEMA}")
    fill(node, [8])
    assert node.keys("tea", index="late") == ["d:8"]


@pytest.mark.slow
def test_definitions_reach_snapshots_the_aof_and_replicas(node):
    def state(node):
        catalog = node.keyspace.module_data[Catalog]
        definitions = {name: entry.definition for name, entry in catalog.entries.items()}
        return definitions, catalog.aliases, sorted(node.keys("@extra:[1 1]", index="a")), node("DBSIZE")

    from_aof, from_snapshot, from_commands, replica = (Searcher(seed) for seed in range(2, 6))
    catch_up = replica.follow(node)
    catch_up()
    from_aof.load_snapshot(rest_of(node.start_snapshot()))
    node.start_aof()
    for line in (
        "FT.ALTER i SCHEMA ADD extra NUMERIC SORTABLE NOINDEX other AS o TAG SEPARATOR | CASESENSITIVE",
        "FT.CREATE j ON JSON NOFREQS STOPWORDS 0 FILTER @x SCORE_FIELD $.s SCHEMA $.x AS x TEXT WEIGHT 0.5",
        "FT.CREATE k PREFIX 1 d:4 SCHEMA n NUMERIC",
        "FT.DROPINDEX k DD",
        "FT.CREATE k SCHEMA extra NUMERIC",
        "FT.ALIASADD a i",
        "FT.ALIASUPDATE a k",
    ):
        node.run(line)
    from_aof.load_aof(node.take_aof())
    from_snapshot.load_snapshot(rest_of(node.start_snapshot()))
    from_commands.load_aof(rest_of(node.start_snapshot(as_commands=True)))
    catch_up()
    assert state(node)[2:] == (["d:1", "d:3"], 4)
    for copy in (from_aof, from_snapshot, from_commands, replica):
        assert state(copy) == state(node)


def test_a_path_without_a_dot_keeps_the_meaning_with_which_it_was_stored():
    node, old, copy = Searcher(), Searcher(2), Searcher(3)
    node.start_aof()
    node.run("FT.CREATE i ON JSON SCHEMA $a AS a TAG")
    node.run("FT.ALTER i SCHEMA ADD $b AS b TAG")
    copy.load_aof(node.take_aof())
    old.load_aof(encode_command(b"FT.CREATE i ON JSON SCHEMA $a AS a TAG $b AS b TAG".split()))
    old.run("FT.ALTER i SCHEMA ADD $c AS c TAG")
    reloaded = Searcher(4)
    reloaded.load_snapshot(rest_of(old.start_snapshot()))
    for each, found in ((node, "plain"), (copy, "plain"), (old, "dollar"), (reloaded, "dollar")):
        each("JSON.SET", "plain", "$", '{"a": "x", "b": "x"}')
        each("JSON.SET", "dollar", "$", '{"$a": "x", "$b": "x"}')
        assert each.keys("@a:{x} @b:{x}") == [found]


@pytest.mark.slow
@pytest.mark.parametrize("query", ["ΠΑΣ*", "πασ*", "*ΑΣ*", "w'ΠΑΣ*'", "@g:{ΠΑΣ*}"])
def test_a_pattern_finds_both_forms_of_a_sigma(node, query):
    node.run("HSET d:7 t ΠΑΣ.ΛΩ g ΠΑΣ")
    node.run("HSET d:8 t ΠΑΣΤΑ g ΠΑΣΤΑ")
    assert sorted(node.keys(query)) == ["d:7", "d:8"]
    assert node.keys("πας", "VERBATIM") == ["d:7"]


@pytest.mark.parametrize("version", [17, 25])
def test_the_keys_of_a_snapshot_with_unreadable_definitions_load(node, version):
    saved = rest_of(node.start_snapshot()).replace(
        encode_id("ft_index0", 23), encode_id("ft_index0", version)
    )
    copy = Searcher(2)
    copy.load_snapshot(saved[:-8] + bytes(8))
    assert (copy("DBSIZE"), list(copy("FT._LIST"))) == (5, [])


def test_a_cursor_returns_each_row_once_and_then_ends(node):
    reply, cursor = node.run("FT.AGGREGATE i * LOAD 1 n WITHCURSOR COUNT 2")
    node.run("DEL d:4")
    pages = [reply]
    while cursor:
        reply, cursor = node("FT.CURSOR", "READ", "i", last := cursor)
        pages.append(reply)
    numbers = [[int(row[b"extra_attributes"][b"n"]) for row in page[b"results"]] for page in pages]
    assert numbers == [[0, 1], [2, 3], [4]]
    with pytest.raises(AssertionError, match="Cursor not found"):
        node("FT.CURSOR", "READ", "i", last)


def test_idle_cursors_are_limited_and_expire(node):
    for _ in range(128):
        node.run("FT.AGGREGATE i * WITHCURSOR COUNT 1 MAXIDLE 1000")
    with pytest.raises(AssertionError, match="Too many cursors"):
        node.run("FT.AGGREGATE i * WITHCURSOR COUNT 1")
    for _ in range(110):
        node.turn()
    assert node.run("FT.INFO i")[b"cursor_stats"][b"global_total"] == 0


def test_a_profile_has_the_result_and_the_time(node):
    node.tick_ns = 1000
    reply = node.run("FT.PROFILE i SEARCH QUERY @g:{g1} NOCONTENT")
    assert reply[b"Results"] == node.run("FT.SEARCH i @g:{g1} NOCONTENT")
    (shard,) = reply[b"Profile"][b"Shards"]
    assert shard[b"Matches"] == 2 and shard[b"Total profile time"] > shard[b"Parsing time"] > 0

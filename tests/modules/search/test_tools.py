"""FT.CONFIG, FT.INFO, FT.PROFILE and search's sections of INFO."""

from __future__ import annotations

import subprocess
import sys
from random import Random

import pytest

from shoal.node.modules.search.declarations import OPTIONS
from shoal.node.server.config.loadmodule import module_options
from tests.modules.harness import Pair, ask, run_example
from tests.modules.search.comparison import same_values
from tests.modules.search.generated import create_command, make_document, make_query, write_commands
from tests.modules.search.sample_index import NEAREST, SCHEMA, fill
from tests.modules.search.support import Searcher, blob
from tests.support.optional import needs_packages


@pytest.fixture
def node():
    node = Searcher()
    node.run(f"FT.CREATE i PREFIX 1 d: {SCHEMA}")
    fill(node, range(6))
    return node


def test_the_example():
    run_example("reference/search-tools.md")


# --- FT.CONFIG -------------------------------------------------------------------------------------


@pytest.mark.peers
def test_generated_settings_agree(oracle):
    pair = Pair(oracle, same_values)
    pair.reset(3)
    ours, theirs = (ask(server, "FT.CONFIG", "GET", "*") for server in (pair.ours, pair.theirs))
    different = {name for name in theirs if ours[name] != theirs[name]}
    assert different == {b"MAXEXPANSIONS", b"MAXPREFIXEXPANSIONS", b"ON_TIMEOUT", b"UPGRADE_INDEX"}
    restore = [
        ("FT.CONFIG", "SET", name, theirs[name].replace(b"unlimited", b"-1"))
        for name in theirs
        if name in OPTIONS
    ]
    names = [name for name in theirs if name != b"UPGRADE_INDEX"]

    def make_command(rng):
        name = rng.choice([*names, b"x"])
        values = rng.choices([0, 1, 2, 5, "x", "true", "FALSE", "fail"], k=rng.choice([0, 1, 1, 1, 2]))
        if name in (b"DEFAULT_DIALECT", b"MINSTEMLEN", b"_NUMERIC_RANGES_PARENTS", b"VSS_MAX_RESIZE"):
            values = [rng.randint(1, 5)]  # without a valid number, the oracle uses one that it has not read
        return "FT.CONFIG", rng.choice(["GET", "set", "SET", "x"]), name.lower(), *values

    try:
        pair.check_generated(make_command, count=1000, first=restore)
    finally:
        pair.first_difference(restore)


def test_an_option_is_a_directive(node):
    node.run("FT.CONFIG SET DEFAULT_DIALECT 2")
    node.run("CONFIG SET search-timeout 7")
    assert node.run("CONFIG GET search-default-dialect") == {b"search-default-dialect": b"2"}
    about = {b"Description": b"The directive search-timeout", b"Value": b"7"}
    assert node.run("FT.CONFIG HELP timeout") == {b"TIMEOUT": about}


def test_a_user_of_search_cannot_change_the_directives(node):
    node.run("ACL SETUSER ada on nopass +@search +@read +@write ~*")
    node.run("AUTH ada any")
    with pytest.raises(AssertionError, match="NOPERM"):
        node.run("FT.CONFIG SET TIMEOUT 0")


def test_an_option_without_effect_takes_no_word_of_a_loadmodule_line():
    words = ["FORK_GC_CLEAN_NUMERIC_EMPTY_NODES", "MAXSEARCHRESULTS", "-1"]
    assert ("search-max-search-results", "-1") in module_options("redisearch.so", words)


def test_the_limits_of_rows(node):
    node.run("CONFIG SET search-max-search-results 4 search-max-aggregate-results 3")
    lines = "FT.SEARCH i *", "FT.SEARCH i * LIMIT 3 4", "FT.AGGREGATE i *", "FT.AGGREGATE i * SORTBY 1 @n"
    assert [len(node.rows(line)) for line in lines] == [4, 1, 3, 3]
    assert node.rows("FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT 0 AS c") == [{b"c": b"6"}]
    for line in ("FT.SEARCH i * LIMIT 0 5", "FT.SEARCH i * LIMIT 5 1", "FT.AGGREGATE i * LIMIT 0 4"):
        with pytest.raises(AssertionError, match="exceeds maximum"):
            node.run(line)
    node.run("FT.CONFIG SET MAXSEARCHRESULTS -1")
    assert len(node.rows("FT.SEARCH i *")) == len(node.rows("FT.SEARCH i * LIMIT 0 999999999999")) == 6


def test_the_limits_of_patterns(node):
    assert node.keys("n*") == []
    node.run("FT.CONFIG SET MINPREFIX 1")
    assert len(node.keys("n*")) == len(node.keys("@g:{g*}")) == 6
    node.run("FT.CONFIG SET MAXEXPANSIONS 2")
    assert (node.keys("n*"), len(node.keys("@g:{g*}"))) == (["d:0", "d:1"], 4)


@pytest.mark.parametrize("idle_ms", [50, 900_000])
def test_the_life_of_a_cursor(node, idle_ms):
    node.run(f"FT.CONFIG SET CURSOR_MAX_IDLE {idle_ms}")
    _, cursor = node.run("FT.AGGREGATE i * WITHCURSOR COUNT 1")
    node.keyspace.now_ms += idle_ms - 1
    node("FT.CURSOR", "READ", "i", cursor)
    node.keyspace.now_ms += idle_ms
    with pytest.raises(AssertionError, match="Cursor not found"):
        node("FT.CURSOR", "READ", "i", cursor)


# --- FT.INFO and INFO ------------------------------------------------------------------------------


def shape(reply):
    return [(name, shape(each)) for name, each in reply.items()] if isinstance(reply, dict) else type(reply)


@pytest.mark.peers
def test_info_has_the_fields_of_redis(oracle):
    pair, more = Pair(oracle), "a TAG CASESENSITIVE SORTABLE b GEO NOINDEX c TEXT SORTABLE"
    pair.check([f"FT.CREATE i {SCHEMA} {more}".split(), ("HSET", "k", "t", "tea")], 3)
    assert shape(ask(pair.ours, "FT.INFO", "i")) == shape(ask(pair.theirs, "FT.INFO", "i"))
    sections = "search_index", "search_cursors"
    assert ask(pair.ours, "INFO", *sections) == ask(pair.theirs, "INFO", *sections)
    assert ask(pair.ours, "INFO", "search_fields_statistics").split()[2:] == [
        b"search_fields_text:Text=2,Sortable=1",
        b"search_fields_tag:Tag=2,Sortable=1,CaseSensitive=1",
        b"search_fields_numeric:Numeric=1",
        b"search_fields_vector:Vector=1,Flat=1",
        b"search_fields_geo:Geo=1,NoIndex=1",
    ]


def test_info_shows_the_figures_of_search_on_request(node):
    node.run("FT.AGGREGATE i * WITHCURSOR COUNT 1 DIALECT 3")
    memory = b"search_used_memory_indexes:%d" % node.index().memory_bytes()
    wanted = {memory, b"search_global_total:1", b"search_dialect_3:1", b"search_dialect_2:0"}
    for section in ("modules", "SEARCH", "everything"):
        assert wanted <= set(node("INFO", section).split())
    assert b"# search_" not in node("INFO") + node("INFO", "all")


@pytest.mark.processes
def test_info_and_config_import_no_indexing_code():
    program = """if True:
        import sys
        from shoal.type_kit.nodes import Node
        node = Node(1)
        assert b"search_number_of_indexes:0" in node("INFO", "everything") and node("FT.CONFIG", "GET", "*")
        assert not {"numpy", "shoal.node.modules.search.schema.catalog"} & sys.modules.keys()
    """
    subprocess.run([sys.executable, "-c", program], check=True)


# --- FT.PROFILE ------------------------------------------------------------------------------------


def profile(node, kind, *words):
    node.tick_ns = 1000
    reply = node("FT.PROFILE", "i", kind, "QUERY", *words, "DIALECT", 2)
    assert reply[b"Results"] == node(f"FT.{kind}", "i", *words, "DIALECT", 2)
    return reply[b"Profile"][b"Shards"][0]


def counted(meter):
    children = [meter[b"Child iterator"]] if b"Child iterator" in meter else meter.get(b"Child iterators", [])
    inner = f"({', '.join(map(counted, children))})" if children else ""
    return f"{meter[b'Type'].decode()} {meter[b'Counter']}{inner}"


def processors(shard):
    meters = shard[b"Result processors profile"]
    assert min(each[b"Time"] for each in meters) > 0
    assert sum(each[b"Time"] for each in meters) <= shard[b"Total profile time"]
    return ", ".join(map(counted, meters))


def test_a_profile_counts_what_each_part_has_passed(node):
    shard = profile(node, "SEARCH", "@n:[0 3] -@g:{g1}", "LIMIT", 0, 2)
    assert counted(shard[b"Iterators profile"]) == "INTERSECT 3(NUMERIC 4, NOT 3(TAG 1))"
    assert processors(shard) == "Index 3, Sorter 2, Loader 2"
    assert counted(profile(node, "SEARCH", *NEAREST)[b"Iterators profile"]) == "VECTOR 2"
    stages = "FILTER @n>0 GROUPBY 1 @g SORTBY 1 @g MAX 2"
    shard = profile(node, "AGGREGATE", "tea", *stages.split())
    assert processors(shard) == "Index 6, Loader 6, Filter 5, Grouper 3, Sorter 2"


@pytest.mark.slow
def test_profiling_changes_no_result():
    node, rng = Searcher(), Random(1)
    node(*create_command(False))
    for number in range(30):
        for command in write_commands(f"d:{number}", make_document(rng, False), False):
            node(*command)
    for kind in ("SEARCH", "AGGREGATE") * 50:
        profile(node, kind, make_query(rng, 2, depth=3)[0], "PARAMS", 2, "q", blob(0, 0))


@needs_packages("shapely")
def test_shapes_have_a_size_and_an_iterator(node):
    node.run("FT.ALTER i SCHEMA ADD s GEOSHAPE FLAT")
    node("HSET", "d:1", "s", "POINT(1 1)")
    assert node("FT.INFO", "i")[b"geoshapes_sz_mb"] > 0
    shard = profile(node, "SEARCH", "@s:[WITHIN $p]", "PARAMS", 2, "p", "POLYGON((0 0,0 5,5 0,0 0))")
    assert counted(shard[b"Iterators profile"]) == "GEOSHAPE 1"

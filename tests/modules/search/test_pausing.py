"""A long FT.SEARCH pauses, and its reply is that of a query which runs at the end."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.modules.search import pausing, search_options, searching
from shoal.node.modules.search.query import combining, patterns, progress
from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.resp.writer import encode_command
from tests.modules.search.support import Searcher

WORDS = ["green", "tea", "teas", "team", "leaf", "steam"]
CREATE = "FT.CREATE i SCHEMA t TEXT g TAG s TAG SORTABLE"
QUERIES = [
    ("green tea", "SLOP", "0"),
    ('"green tea" | "tea leaf"',),
    ("-(green te*)", "SLOP", "1", "INORDER"),
    ("%tea1%",),
    ("*ea* @g:{*g1*}",),
    ("*", "SORTBY", "g"),
    ("*", "SORTBY", "s", "DESC", "LIMIT", "2", "3"),
]


def write(node, rng, key):
    text = " ".join([*rng.choices(WORDS, k=4), f"tea{rng.randrange(200)}"])
    node("HSET", key, "t", text, "g", f"g{rng.randrange(300)}", "s", f"s{rng.randrange(300)}")


@pytest.fixture
def node(monkeypatch):
    for module, name, value in (
        (progress, "ATTEMPT_NS", 0),
        (progress, "FIRST_BATCH", 8),
        (progress, "MAX_BATCH", 25),
        (searching, "FIRST_BATCH", 12),
        (searching, "_MAX_RANKED", 0),
        (patterns, "_BATCH", 8),
    ):
        monkeypatch.setattr(module, name, value)
    node, rng = Searcher(), Random(1)
    node.run("CONFIG SET search-timeout 0 search-max-timeout 0")
    node.run(CREATE)
    for key in range(120):
        write(node, rng, key)
    return node


def send(node, *query):
    client = node.server.connect("127.0.0.1:50002", "127.0.0.1:6379")
    words = "FT.SEARCH", "i", *query, "WITHSCORES", "DIALECT", "2"
    node.server.receive(client, encode_command([word.encode() for word in words]))
    return client


def at_once(node, *query):
    node.tick_ns = 0
    return b"".join(send(node, *query).out)


def paused(node, *query):
    node.tick_ns = 1_100_000
    client = send(node, *query)
    assert not client.out
    return client


def reply_to(node, client, meanwhile=lambda: None):
    while not client.out:
        meanwhile()
        node.turn()
    assert not node("FT._LIST") or not (node.index().text.postings.new_terms or node.index().rewrite_readers)
    return b"".join(client.out)


@pytest.mark.slow
@pytest.mark.parametrize("query", QUERIES, ids=" ".join)
def test_the_reply_has_all_writes_until_it_is_sent(node, query):
    rng = Random(2)

    def change():
        write(node, rng, rng.randrange(150))
        node("DEL", rng.randrange(150))

    for _ in range(3):
        assert reply_to(node, paused(node, *query), change) == at_once(node, *query)


@pytest.mark.slow
@pytest.mark.parametrize("query", QUERIES[::3], ids=" ".join)
@pytest.mark.parametrize(
    "lines",
    [
        ["FT.DROPINDEX i"],
        ["SWAPDB 0 1"],
        ["FLUSHALL", CREATE, "HSET new t 'green tea'"],
        ["FT.ALTER i SCHEMA ADD u TEXT", "HSET 1 u 'green tea'"],
        ["DEL " + " ".join(map(str, range(120))), "HSET new t 'green tea tea1'"],
    ],
    ids=["drop", "swap", "flush", "alter", "empty"],
)
def test_the_index_may_be_replaced_meanwhile(node, query, lines):
    client = paused(node, *query)
    for line in lines:
        node.run(line)
    assert reply_to(node, client) == at_once(node, *query)


@pytest.mark.parametrize("order", ["ASC", "DESC"])
def test_all_ways_to_sort_strings_agree(node, monkeypatch, order):
    for key in range(0, 120, 7):
        node("HDEL", key, "s")
    query = "*", "SORTBY", "s", order, "WITHSORTKEYS"
    by_heats = at_once(node, *query)
    monkeypatch.setattr(searching, "_MAX_RANKED", 1000)
    by_ranks = at_once(node, *query), at_once(node, *query, "LIMIT", "0", "120")
    monkeypatch.setattr(searching, "FIRST_BATCH", 1000)
    assert by_ranks == (by_heats, at_once(node, *query, "LIMIT", "0", "120"))
    assert by_heats == at_once(node, *query)


def test_only_its_own_time_counts(node):
    def wait():
        node.clock_ns += 10**10

    query = "%%tea1%%", "TIMEOUT"
    assert reply_to(node, paused(node, *query, "5000"), wait) == at_once(node, *query, "5000")
    assert reply_to(node, paused(node, *query, "20")) == b"-Timeout limit was reached\r\n"


def test_a_key_and_a_field_may_expire_meanwhile(node):
    node.run("DEBUG SET-ACTIVE-EXPIRE 0")
    for key in ("whole", "part"):
        node("HSET", key, "t", "tea1x", "note", "soon gone")
    node.run("PEXPIRE whole 50")
    node.run("HPEXPIRE part 50 FIELDS 1 note")
    reply = reply_to(node, paused(node, "%tea1%", "LIMIT", "0", "200"))
    assert b"part" in reply and b"whole" not in reply and b"soon gone" not in reply


def test_only_some_queries_pause_at_a_time(node, monkeypatch):
    monkeypatch.setattr(pausing, "MAX_PAUSED", 1)
    for _ in range(2):
        client = paused(node, "%tea1%")
        assert send(node, "%tea1%").out
        reply_to(node, client)


def test_a_transaction_has_no_pause(node):
    node.tick_ns = 300_000
    node("MULTI")
    node("FT.SEARCH", "i", "%tea1%")
    assert node("EXEC")[0][b"total_results"]


def test_return_cannot_repeat_a_field_without_limit(node):
    node("HSET", "large", "g", "large", "blob", "x" * 100_000)
    node.run("CONFIG SET search-max-aggregate-memory 1mb")
    names = [word for number in range(20) for word in ("blob", "AS", f"copy{number}")]
    assert at_once(node, "@g:{large}", "RETURN", "15", *names[:15]).startswith(b"*")
    assert at_once(node, "@g:{large}", "RETURN", "60", *names).startswith(b"-The fields of RETURN")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("option", "count", "error"),
    [
        (("FILTER", "n", "0", "1"), search_options.MAX_FILTERS, b"-The query has more than"),
        (("RETURN", "1", "t"), search_options.MAX_RETURNED, b"-RETURN has more than"),
    ],
)
def test_an_option_cannot_be_repeated_without_limit(node, option, count, error):
    assert at_once(node, "absent", *option * count).startswith(b"*")
    assert at_once(node, "absent", *option * (count + 1)).startswith(error)


def test_a_sort_sees_a_change_that_leaves_the_index_as_it_is(node):
    for key in range(120):
        node("HSET", key, "g", f"G{key:03}")
    client = paused(node, "*", "SORTBY", "g", "LIMIT", "0", "2")
    for key in (0, 1):
        node("HSET", key, "g", f"g{key:03}")
    assert reply_to(node, client) == at_once(node, "*", "SORTBY", "g", "LIMIT", "0", "2")


@pytest.mark.parametrize("query", QUERIES[::3], ids=" ".join)
def test_a_query_ends_with_its_client(node, query):
    node.server.disconnect(paused(node, *query))
    node.turn()
    assert not node.keyspace.module_data[Catalog].paused_searches
    assert not node.index().rewrite_readers and not node.index().text.postings.new_terms


def test_attempts_that_are_repeated_do_not_use_up_the_timeout(node, monkeypatch):
    query = "|".join(f"*a{number}*" for number in range(12)), "TIMEOUT"
    node.tick_ns, began_ns = 1_100_000, node.clock_ns
    assert node("EVAL", "return redis.call('FT.SEARCH', 'i', unpack(ARGV))", 0, *query, 10**6, "DIALECT", 2)
    needed_ns = node.clock_ns - began_ns
    monkeypatch.setattr(progress, "ATTEMPT_NS", needed_ns // 2)
    timeout = str(4 * needed_ns // 10**6)
    assert reply_to(node, paused(node, *query, timeout)) == at_once(node, *query, timeout)


@pytest.mark.slow
@pytest.mark.parametrize(
    "query",
    ["green|tea|leaf", "green tea ~leaf", "(green|team) -(leaf|steam)", '"green tea"|(te* leaf)|team'],
)
def test_common_words_are_combined_with_pauses(node, monkeypatch, query):
    rng = Random(3)

    def change():
        write(node, rng, rng.randrange(200))
        node("DEL", rng.randrange(150))
        node("HPEXPIRE", rng.randrange(150), 150, "FIELDS", 1, "t")

    def empty():
        node("DEL", *range(200))
        write(node, rng, 1)

    node.run("DEBUG SET-ACTIVE-EXPIRE 0")
    for scorer, meanwhile in (("TFIDF", lambda: None), ("DISMAX", change), ("DISMAX", empty)):
        words = query, "SCORER", scorer, "NOCONTENT", "LIMIT", "0", "200"
        with monkeypatch.context() as patch:
            patch.setattr(combining, "MAX_ENTRIES_AT_ONCE", 20)
            reply = reply_to(node, paused(node, *words), meanwhile)
        assert reply == at_once(node, *words)


@pytest.mark.parametrize(("field", "at_first"), [("long", 0), ("short", 10)])
def test_a_few_long_texts_are_indexed_in_the_background(field, at_first):
    node = Searcher()
    for key in range(10):
        node("HSET", key, "long", "tea " * 8000, "short", "tea")
    node.run(f"FT.CREATE i SCHEMA {field} TEXT")
    assert len(node.index().ids) == at_first
    node.turn()
    assert len(node.keys("tea")) == 10

"""A field that has expired gives the same answers as one that is deleted. Redis Stack fails that."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.modules.search import searching
from tests.modules.search.generated import create_command, make_document, make_query, write_commands
from tests.modules.search.support import Searcher, blob

ORIGIN = "PARAMS", 2, "q", blob(0.1, 0.37)


@pytest.fixture(params=range(2))
def nodes(request):
    """No query may delete the expired fields. It would wait while each of their hashes is indexed again."""
    rng, expired, deleted = Random(request.param), Searcher(), Searcher()
    for node in (expired, deleted):
        node(*create_command(False))
        node.run("FT.SYNUPDATE i group tea word")
        node.run("DEBUG SET-ACTIVE-EXPIRE 0")
    for key in map("d:{}".format, range(60)):
        document = make_document(rng, has_arrays=False)
        for command in write_commands(key, document, False):
            expired(*command)
            deleted(*command)
        fates = rng.choice([["ends"], ["ends", "later"], ["ends", "kept"], ["kept", "later"]])
        for name in document:
            fate = rng.choice(fates)
            expired("HPEXPIRE", key, 50, "FIELDS", 1, name)
            if fate == "ends":
                deleted("HDEL", key, name)
            else:
                expired(*(("HPERSIST", key) if fate == "kept" else ("HEXPIRE", key, 9999)), "FIELDS", 1, name)
    expired.turn()
    yield expired, deleted
    assert not expired.keyspace.expired_fields


@pytest.mark.slow
def test_queries_find_the_same_documents(nodes):
    rng = Random(1)
    for query in ("*", "*=>[KNN 9 @v $q]", *(make_query(rng, 2, depth=2)[0] for _ in range(300))):
        expired, deleted = (sorted(node.keys(query, *ORIGIN)) for node in nodes)
        assert expired == deleted, query


@pytest.mark.slow
def test_sorting_and_grouping_see_the_same_values(nodes, monkeypatch):
    monkeypatch.setattr(searching, "FIRST_BATCH", 30)
    for name in "nhg":
        line = f"FT.SEARCH i * SORTBY {name} NOCONTENT WITHSORTKEYS LIMIT 0 25"
        expired, deleted = ([row[b"sortkey"] for row in node.run(line)[b"results"]] for node in nodes)
        assert expired == deleted
    for line in ("FT.AGGREGATE i * GROUPBY 1 @h REDUCE SUM 1 @n SORTBY 1 @h MAX 99", "FT.TAGVALS i h"):
        assert nodes[0].run(line) == nodes[1].run(line)


@pytest.mark.slow
def test_rows_have_the_same_fields(nodes):
    for line in (
        "FT.SEARCH i *",
        "FT.SEARCH i * RETURN 2 g n",
        "FT.SEARCH i tea HIGHLIGHT",
        "FT.AGGREGATE i * LOAD *",
        "FT.AGGREGATE i * LOAD 2 @g @h",
    ):
        expired, deleted = (
            [sorted(row.items()) for row in node.rows(line, "LIMIT", 0, 99)] for node in nodes
        )
        assert expired and sorted(expired) == sorted(deleted), line


@pytest.mark.parametrize("line", ["PEXPIRE {} 50", "HPEXPIRE {} 50 FIELDS 1 t"])
def test_a_turn_deletes_fewer_expired_documents_if_their_index_is_slow(line):
    node = Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT")
    for key in range(50):
        node("HSET", key, "t", "word")
        node.run(line.format(key))

    def take_a_millisecond(id_, key):
        node.clock_ns += 1_000_000

    node.index().readers.append(take_a_millisecond)
    while left := len(node.keyspace):
        node.server.begin_turn(node.keyspace.now_ms + (100 if left == 50 else 0))
        assert 0 < left - len(node.keyspace) <= 5

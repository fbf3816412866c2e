"""Compares generated queries with a scan of all documents, while these change."""

from __future__ import annotations

import math
from collections import Counter
from random import Random

import pytest

from shoal.node.modules.search.index import numbers, postings
from shoal.node.modules.search.query import steps
from shoal.node.modules.search.rows import ranking
from tests.modules.search.generated import create_command, make_document, make_query, write_commands
from tests.modules.search.support import Searcher, blob

ORIGIN = ("PARAMS", 2, "q", blob(0, 0))


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    """So that a hundred documents take the paths of a million."""
    monkeypatch.setattr(postings, "CHUNK_SIZE", 8)
    monkeypatch.setattr(numbers, "CHUNK_SIZE", 8)
    monkeypatch.setattr(steps, "MAX_UNMERGED", 60)
    monkeypatch.setattr(ranking, "_SORTED_WHOLE", 2)


def change(rng, node, documents, is_json, deletes):
    key, other = f"d:{rng.randrange(120)}", f"{rng.choice('ddx')}:{rng.randrange(120)}"
    if key not in documents or rng.random() > deletes:
        documents[key] = make_document(rng, has_arrays=is_json)
        for command in write_commands(key, documents[key], is_json):
            node(*command)
        return
    document, command = (
        documents.pop(key),
        rng.choice([("DEL",), ("SET", "text"), ("RENAME", other), ("PEXPIRE", 1)]),
    )
    node(command[0], key, *command[1:])
    if command[0] == "RENAME" and other.startswith("d:"):
        documents[other] = document
    elif command[0] == "SET":
        node("DEL", key)
    elif command[0] == "PEXPIRE":
        node.keyspace.now_ms += 2  # without a turn, which could delete it


def check_query(rng, node, documents):
    dialect = rng.randint(1, 4)
    text, matches = make_query(rng, dialect)
    expected = {key for key, document in documents.items() if matches(document)}
    order = rng.choice([(), ("SORTBY", "n"), ("SORTBY", "h", "DESC"), ("SORTBY", "m", "DESC")])
    options = (*ORIGIN, "DIALECT", dialect, *order)
    found = node.keys(text, *options)
    assert sorted(found) == sorted(expected), text
    if order:
        values = [documents[key][order[1]][0] for key in found if order[1] in documents[key]]
        assert values == sorted(values, reverse="DESC" in order), text
        assert all(order[1] in documents[key] for key in found[: len(values)])
    offset, count = rng.randrange(10), rng.randint(1, 10)
    page = node("FT.SEARCH", "i", text, *options, "LIMIT", offset, count)
    assert page[b"total_results"] == len(expected)
    assert [row[b"id"].decode() for row in page[b"results"]] == found[offset : offset + count], text
    if dialect > 1:
        squares = {
            key: sum(x * x for x in documents[key]["v"][0]) for key in expected if "v" in documents[key]
        }
        nearest = node.keys(f"({text})=>[KNN 5 @v $q AS d]", *ORIGIN, "SORTBY", "d")
        assert [squares[key] for key in nearest] == sorted(squares.values())[:5], text


@pytest.mark.slow
@pytest.mark.parametrize("is_json", [False, True])
def test_a_query_finds_what_a_scan_finds(is_json):
    rng, node, documents = Random(is_json), Searcher(), {}
    node(*create_command(is_json))
    for deletes in (0.1, 0.3, 1, 0.5):
        for _ in range(100):
            for _ in range(4):
                change(rng, node, documents, is_json, deletes)
            check_query(rng, node, documents)
        node.check()


def test_an_index_that_has_lost_documents_is_as_small_as_one_that_never_had_them():
    rng, old, new = Random(3), Searcher(), Searcher()
    documents = {f"d:{number}": make_document(rng, has_arrays=True) for number in range(100)}
    for node, keys in ((old, documents), (new, ["d:5", "d:50"])):
        node(*create_command(is_json=True))
        for key in keys:
            node(*write_commands(key, documents[key], is_json=True)[0])
    old("DEL", *documents.keys() - {"d:5", "d:50"})
    assert old.index().memory_bytes() == new.index().memory_bytes() > 0


def test_the_default_score_is_okapi_bm25():
    rng, node = Random(4), Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT")
    texts = {str(number): rng.choices("bcdefgh", k=rng.randint(1, 12)) for number in range(40)}
    for key, words in texts.items():
        node("HSET", key, "t", " ".join(words))
    average = sum(map(len, texts.values())) / len(texts)

    def score(words, term):
        having, frequency = sum(term in each for each in texts.values()), Counter(words)[term]
        idf = math.log(1 + (len(texts) - having + 0.5) / (having + 0.5))
        return idf * frequency * 2.2 / (frequency + 1.2 * (0.25 + 0.75 * len(words) / average))

    reply = node("FT.SEARCH", "i", "(b | c=>{$weight: 3}) ~d", "WITHSCORES", "DIALECT", 2, "LIMIT", 0, 40)
    found = {row[b"id"].decode(): row[b"score"] for row in reply[b"results"]}
    matching = {key: words for key, words in texts.items() if {"b", "c"} & set(words)}
    assert found == pytest.approx(
        {k: score(w, "b") + 3 * score(w, "c") + score(w, "d") for k, w in matching.items()}
    )
    assert list(found.values()) == sorted(found.values(), reverse=True)

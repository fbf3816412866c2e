"""Compares SLOP and INORDER with a search through all combinations of positions."""

from __future__ import annotations

import json
from itertools import pairwise, product
from random import Random

import pytest

from shoal.node.modules.search.query import proximity
from tests.modules.search.support import Searcher

STEMS = {"happy": "happi", "happiness": "happi", "dying": "die", "runs": "run", "running": "run"}
WORDS = [*STEMS, "run", "x", "süß", "teapot12", "teapot123", "teapot124"]


def positions(document, word):
    found, position, stem = [], 0, STEMS.get(word, word)
    for name, values in document.items():
        for number, words in enumerate(values):
            position += 99 * (number > 0)
            for each in words:
                position += 1
                if each in (word, stem) or (name == "t" and STEMS.get(each) == stem):
                    found.append(position)
    return found


def is_close(document, words, slop, in_order):
    return any(
        0 < max(spots) - min(spots) < slop + len(words)
        and not (in_order and any(a >= b for a, b in pairwise(spots)))
        for spots in product(*(positions(document, word) for word in words))
    )


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "LANGUAGE_FIELD $.language"])
def test_slop_finds_what_a_scan_finds(options, monkeypatch):
    monkeypatch.setattr(proximity, "MAX_JOINED_BYTES", 500)
    rng, node, documents = Random(1), Searcher(), {}
    node.run(f"FT.CREATE i ON JSON {options} SCHEMA $.t AS t TEXT $.u AS u TEXT NOSTEM")
    for _ in range(200):
        document = {
            n: [rng.choices(WORDS, k=rng.randint(1, 6)) for _ in range(rng.randrange(3))] for n in "tu"
        }
        documents[key := str(rng.randrange(40))] = document
        node("JSON.SET", key, "$", json.dumps({n: list(map(" ".join, v)) for n, v in document.items()}))
        words, slop = rng.choices(WORDS, k=rng.randint(2, 3)), rng.choice([0, 1, 3, 100])
        order = ["INORDER"] * rng.randrange(2)
        expected = [key for key, each in documents.items() if is_close(each, words, slop, order)]
        assert sorted(node.keys(" ".join(words), "SLOP", slop, *order)) == sorted(expected), (words, slop)


@pytest.mark.parametrize("query", ["bye bye", "bye by*"])
def test_a_word_is_not_close_to_itself(query):
    node = Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT")
    for text in ("bye", "bye bye", "bye now bye", "bye one two bye"):
        node("HSET", text, "t", text)
    assert sorted(node.keys(query, "SLOP", 1)) == ["bye bye", "bye now bye"]


def test_each_document_is_stemmed_in_its_own_language():
    node = Searcher()
    node.run("FT.CREATE i LANGUAGE_FIELD l SCHEMA t TEXT")
    node.run("HSET near l german t 'rote Häuser'")
    node.run("HSET far l german t 'rote alte Häuser'")
    node.run("HSET english t 'rote haus'")
    assert sorted(node.keys("rote haus", "SLOP", 0, "LANGUAGE", "german")) == ["english", "near"]

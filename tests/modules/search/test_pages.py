"""Highlighting, suggestions and spelling, where Redis cannot be the oracle."""

from __future__ import annotations

import math
from random import Random

import pytest

from shoal.node.modules.search.spelling import commands
from shoal.type_kit import check_type
from shoal.type_kit.nodes import rest_of
from tests.modules.harness import run_example
from tests.modules.search.edit_distance import distance
from tests.modules.search.support import Searcher, blob


@pytest.fixture
def node():
    node = Searcher()
    node.run(
        "FT.CREATE i SCHEMA text AS t TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    )
    return node


def test_the_examples():
    run_example("reference/search-pages.md")


@pytest.mark.parametrize(
    ("text", "query", "marked"),
    [
        ("teas, teapots", "tea*", "[teas], [teapots]"),
        ("tee or tea", "%tex%", "[tee] or [tea]"),
        ("İİ THÉ\nthé", "thé", "İİ [THÉ]\n[thé]"),
        ("\\\n earl\\-grey\\\\ earl\\-grey\\", "earl\\-grey", "\\\n earl\\-grey\\\\ [earl\\-grey]\\"),
        ("hot tea", "tea=>[KNN 1 @v $v]", "hot [tea]"),
    ],
)
def test_each_word_that_matches_is_marked(node, text, query, marked):
    node("HSET", "a", "text", text, "v", blob(1))
    options = "HIGHLIGHT", "TAGS", "[", "]", "DIALECT", 2, "PARAMS", 2, "v", blob(0)
    assert node.rows("FT.SEARCH i", query, *options)[0][b"text"] == marked.encode()


def test_a_summary_cuts_neither_a_number_nor_the_only_word(node):
    node.run("HSET a text oolong n 125")
    assert node.rows("FT.SEARCH i * SUMMARIZE") == [{b"text": b"oolong", b"n": b"125"}]


def test_marked_json_stays_valid(node):
    node.run("FT.CREATE j ON JSON SCHEMA $.a AS a TEXT $.s AS s TEXT")
    node("JSON.SET", "a", "$", r'{"a":["x\ntea",null],"s":"[tea"}')
    line = """FT.SEARCH j tea RETURN 2 a s HIGHLIGHT TAGS '"' >"""
    assert node.rows(line) == [{b"a": rb'["x\n\"tea>",null]', b"s": b'["tea>'}]
    assert node.rows(line, "FORMAT", "EXPAND") == [{b"a": [[b'x\n"tea>', None]], b"s": [b'["tea>']}]


def test_long_tags_are_refused_before_they_take_memory(node):
    node("HSET", "a", "text", "tea " * 10_000)
    with pytest.raises(AssertionError, match="would add more than"):
        node.run("FT.SEARCH i tea HIGHLIGHT TAGS <", ">" * 1_000_000)


@pytest.mark.parametrize("query", ["*", "chai", "te* ~pot -cup", '"hot teas"|@n:[1 2]', "*=>[KNN 1 @v $v]"])
def test_an_explanation_ends_at_the_score(node, query):
    node.run("FT.SYNUPDATE i drinks chai teas")
    node.run("HSET a text 'hot teas, tepid pot' n 1 v", blob(1))
    reply = node.run(
        "FT.SEARCH i", query, "WITHSCORES", "EXPLAINSCORE", "DIALECT", 2, "PARAMS", 2, "v", blob(0)
    )
    score, (line, _) = reply[b"results"][0][b"score"]
    assert line == b"Final BM25 : words BM25 %.2f * document score 1.00" % score


@pytest.mark.slow
def test_suggestions_pass_the_type_kit():
    check_type(
        "trietype0",
        write=lambda key, n: ["FT.SUGADD", key, f"Tea {n:08}", n + 1, "PAYLOAD", f"{n:100}"],
        read=lambda key: ["FT.SUGGET", key, "", "MAX", 100_000, "WITHSCORES", "WITHPAYLOADS"],
        empty=lambda key: [["FT.SUGADD", key, "", 1]],
    )


@pytest.mark.slow
def test_the_best_suggestions_are_those_of_a_scan_and_the_older_wins(node):
    rng, model = Random(1), {}
    for step in range(7000):
        text = "".join(rng.choices("abB", k=rng.randint(5, 8)))
        if step > 4000 and model:
            text = rng.choice(list(model))
            assert node("FT.SUGDEL", "s", text) == 1
            del model[text]
        else:
            model[text] = model.get(text, 0) + (score := rng.choice((-7, 1, 1, 1, 5)))
            assert node("FT.SUGADD", "s", text, score, "INCR") == len(model)
        if step % 50 == 0:
            prefix = text[: rng.randrange(4)].lower()
            found = [each for each in model if each.lower().startswith(prefix)]
            found.sort(key=lambda each: round(-model[each] / math.sqrt(1 + len(each) - len(prefix)), 6))
            assert node("FT.SUGGET", "s", prefix) == [each.encode() for each in found[:5]]
            node.check()


@pytest.mark.slow
def test_similar_words_are_those_of_a_scan(node):
    rng = Random(2)
    words = sorted({"".join(rng.choices("bcé€", k=rng.randint(1, 6))) for _ in range(400)})
    node("FT.DICTADD", "d", *words)
    for word in words:
        node("FT.SUGADD", "s", word, 1)
    for number in range(40):
        typed, most = "".join(rng.choices("bcéx", k=rng.randint(1, 7))), number % 4 + 1
        near = [word for word in words if any(distance(typed, word[:end]) < 2 for end in range(7))]
        assert sorted(map(bytes.decode, node("FT.SUGGET", "s", typed, "FUZZY", "MAX", 999))) == near
        (rows,) = node.run(f"FT.SPELLCHECK i {typed} TERMS INCLUDE d DISTANCE {most}")[b"results"].values()
        assert [text.decode() for (text,) in rows] == [
            word for word in words if distance(typed, word) <= most
        ]


def test_trim_leaves_out_the_unlikely(node):
    for text, score in (("ta", 100), ("tb", 11), ("tc", 9)):
        node("FT.SUGADD", "s", text, score)
    assert node.run("FT.SUGGET s t TRIM") == [b"ta", b"tb"]


@pytest.mark.parametrize("text", [b"a\xff\x80", b"a\0b", "a🍵".encode()])
def test_any_bytes_are_kept(node, text):
    node("FT.SUGADD", "s", text, 1)
    node("FT.DICTADD", "d", text)
    other = Searcher(2)
    other.load_snapshot(rest_of(node.start_snapshot()))
    assert other("FT.SUGGET", "s", text, "FUZZY") == list(other("FT.DICTDUMP", "d")) == [text]


def test_spelling_knows_no_expired_document(node):
    for key, text in (("own", "secrets"), ("own-expired", "secret secrete secrex")):
        node("HSET", key, "text", text)
    node.run("PEXPIRE own-expired 5")
    node.run("FT.DICTADD d secrete")
    node.keyspace.now_ms += 10
    assert node.run("FT.SPELLCHECK i 'the secret'") == {b"results": {b"secret": [{b"secrets": 1.0}]}}
    assert node.run("FT.SPELLCHECK i @t:secret TERMS INCLUDE d FULLSCOREINFO DISTANCE 2") == {
        b"total_docs": 1,
        b"results": {b"secret": [{b"secrets": 1.0}, {b"secrete": 0.0}]},
    }


def test_dictionaries_are_in_the_aof(node):
    node.start_aof()
    node("FT.DICTADD", "d", *range(1500))
    node("EVAL", "return redis.call('FT.DICTDEL', 'd', 7)", 0)
    for data in (node.take_aof(), rest_of(node.start_snapshot(as_commands=True))):
        other = Searcher(2)
        other.load_aof(data)
        assert set(map(int, other("FT.DICTDUMP", "d"))) == set(range(1500)) - {7}


def test_a_refused_addition_changes_nothing(node, monkeypatch):
    monkeypatch.setattr(commands, "MAX_WORDS", 3)
    node.run("FT.DICTADD d a b")
    with pytest.raises(AssertionError, match="can hold 3 words"):
        node.run("FT.DICTADD d c d")
    node.run("CONFIG SET maxmemory 1")
    for line in ("FT.DICTADD d c", "FT.SUGADD s a 1"):
        with pytest.raises(AssertionError, match="OOM"):
            node.run(line)
    assert node.run("FT.DICTDEL d a b c d") == 2


def test_a_group_of_synonyms_is_marked_as_one_term(node):
    node.run("FT.ALTER i SCHEMA ADD u TEXT")
    words = [f"w{n}" for n in range(2000)]
    node.run("FT.SYNUPDATE i g boy kid lad", *words)
    node.run("HSET found text kid u lad")
    node("HSET", "other", "u", " ".join(words))
    node.tick_ns = 1_000_000  # a step for each synonym would time out
    assert node.rows("FT.SEARCH i @t:boy HIGHLIGHT") == [{b"text": b"<b>kid</b>", b"u": b"<b>lad</b>"}]

"""Synonyms, sounds and patterns: what they find, how they rank, and how FT.EXPLAIN shows them."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.modules.search.cluster import synonyms
from shoal.node.modules.search.query import steps
from tests.modules.harness import check_files_and_replica
from tests.modules.search.comparison import VECTOR, agrees, check, commands
from tests.modules.search.support import Searcher, blob

WORDS = ["jon", "john", "joan", "smith", "smyth", "boy", "kid", "child", "tea", "team", "tee", "teas"]
WORDS += ["phone", "fone", "müller", "miller"]


@pytest.mark.peers
@pytest.mark.parametrize("protocol", [2, 3])
def test_generated_words_and_patterns_agree_with_their_scores(oracle, protocol):
    rng = Random(protocol)
    batch = commands("""
        FT.CREATE i SCHEMA t TEXT PHONETIC dm:xx
        FT.CREATE i SCHEMA t TEXT PHONETIC
        FT.CREATE i ASYNC SKIPINITIALSCAN SCHEMA t TEXT PHONETIC dm:fr u TEXT WEIGHT 2 n NUMERIC
        FT.SYNADD i boy
    """)
    for _ in range(8):
        words = map(rng.choice([str, str.title]), rng.sample(WORDS[:-2], rng.randrange(4)))
        batch.append(("FT.SYNUPDATE", rng.choice("iiix"), rng.choice("abC"), "SKIPINITIALSCAN", *words))
        batch.append(("FT.SYNDUMP", rng.choice("iiix")))
    for n in range(40):
        t, u = (" ".join(rng.choices(WORDS, k=rng.randint(1, 5))) for _ in "tu")
        # After another word, the oracle gives that word's sound to a short word or a number.
        batch.append(("HSET", n, "t", f"jo 42 {t}", "u", u, "n", n))
    for _ in range(300):
        word, other, scope = *rng.sample(WORDS, 2), rng.choice(["", "@t:", "@u:"])
        switched = f"{word}=>{{$phonetic: {rng.choice(['true', 'false', 'x'])}}}"
        pattern = rng.choice(["jo*", "te*", "*one", "*mi*", "w'j*n'", "%smeth%", "%%jahn%%"])
        query = scope + rng.choice([word, switched, pattern, f"{word}<{other}", f"({word}|{other})"])
        option = rng.choice([(), (), ("VERBATIM",), ("EXPANDER", rng.choice(["SYNONYM", "SBSTEM"]))])
        common = *option, "DIALECT", 2, "NOCONTENT", "SORTBY", "n", "LIMIT", 0, 40
        # In an intersection, the oracle scores only some of a word's terms.
        scores = () if "<" in query else ("WITHSCORES", "SCORER", "DISMAX")
        batch.append(("FT.SEARCH", "i", query, *common, *scores))
        batch.append(("FT.EXPLAIN", "i", query, *option, "DIALECT", 2))
    check(oracle, protocol, batch)


EXPLAINED = r"""
x<y ; x>=y ; @g:{x<y} ; "x" ; @g:{""} ; @g:{X\ y} ; @g:{X*|*Yy} ; @g:{x ; @g:{x}} ; @t:(x y) ; @t:-x ; @u|t:x
@t:x|@t:y ; (x y) z ; x (y z) ; (x|y)|(z|w) ; x=>{$weight:2} ; (x y)=>{$slop:2} ; @n:[x 1] ; @n:[((1 2]
@zz:x ; @v:[FOO 1 $b] ; @s:[within $w] ; *=>[KNN $w @v $b] ; *=>[KNN 2 @v $b ef_runtime 3] ; @n==$w
"""


@pytest.mark.peers
def test_trees_and_syntax_errors_agree(oracle):
    batch = commands(
        f"FT.CREATE i SCHEMA t TEXT u TEXT g TAG INDEXEMPTY n NUMERIC s GEOSHAPE FLAT v {VECTOR} L2"
    )
    options = "VERBATIM", "PARAMS", 4, "w", "POINT(1 1)", "b", blob(1, 2), "DIALECT"
    for query in EXPLAINED.strip().replace("\n", " ; ").split(" ; "):
        batch += [("FT.EXPLAIN", "i", query, *options, dialect) for dialect in (1, 2)]
    check(oracle, 2, batch)


@pytest.mark.peers
@pytest.mark.processes
def test_synonyms_sounds_and_shapes_travel_in_files_and_to_a_replica(tmp_path):
    writes = """
        FT.CREATE i ASYNC STOPWORDS 1 x SCHEMA t TEXT PHONETIC dm:en s GEOSHAPE FLAT
        FT.SYNUPDATE i young Boy child
    """
    later = """
        FT.SYNUPDATE i goats SKIPINITIALSCAN kid child
        HSET d t "John's kid" s "POINT(1 1)"
    """
    reads = """
        FT.SYNDUMP i
        FT.SEARCH i "jon child @s:[WITHIN $s]" PARAMS 2 s "POLYGON((0 0, 0 4, 4 0))" DIALECT 2
    """
    check_files_and_replica(tmp_path, commands(writes), commands(later), commands(reads), agrees=agrees)


def test_slop_counts_synonyms_and_sounds():
    node = Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT PHONETIC dm:en u TEXT")
    node.run("HSET near t 'john kid'")
    node.run("HSET far t 'john x y kid' u 'z john kid'")
    node.run("FT.SYNUPDATE i young kid child")
    assert node.keys("jon child", "SLOP", 0) == ["near"]
    assert node.keys("jon child", "SLOP", 2, "SCORER", "DOCSCORE") == ["near", "far"]


@pytest.mark.parametrize("most_at_once", [1, 10_000])
@pytest.mark.parametrize("query", ["te*", "rare te*"])
def test_a_pattern_scores_its_first_term_in_a_document(monkeypatch, most_at_once, query):
    monkeypatch.setattr(steps, "MAX_UNMERGED", most_at_once)
    node = Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT")
    node.run("HSET one t 'rare tea ten ten ten'")
    node.run("HSET two t 'rare ten ten'")
    assert node.keys(query, "SCORER", "DISMAX") == ["two", "one"]


def test_synonyms_are_limited_counted_and_rewritten(monkeypatch):
    monkeypatch.setattr(synonyms, "MAX_SYNONYMS", 1000)
    node, copy = Searcher(), Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT")
    node.run("FT.SYNUPDATE i g SKIPINITIALSCAN SkipInitialScan", *range(998))
    for words, error in ((["x", "y"], "limited to 1000"), (["x" * 513], "longer than 512")):
        with pytest.raises(AssertionError, match=error):
            node.run("FT.SYNUPDATE i g", *words)
    for command in node("FT._DEFINITIONS"):
        copy(*command)
    assert len(copy.run("FT.SYNDUMP i")) == 999
    assert sum(data.held_bytes() for data in node.keyspace.module_data.values()) > 200_000


def test_a_replica_skips_the_same_documents_until_an_update_scans_them():
    primary, replica = Searcher(), Searcher(2)
    catch_up = replica.follow(primary)
    catch_up()
    primary.run("FT.CREATE i SCHEMA t TEXT")
    primary.run("HSET a t mug")
    for option, keys in ("SKIPINITIALSCAN", []), ("", ["a"]):
        primary.run(f"FT.SYNUPDATE i cups {option} cup mug")
        catch_up()
        assert primary.keys("cup") == replica.keys("cup") == keys


@pytest.mark.parametrize(
    ("query", "terms"),
    [
        ("@t:kids", b"kids ~young +kid"),
        ("@t:child", b"~young"),
        ("@t:kids EXPANDER SYNONYM", b"kids ~young"),
        ("@p:jon", b"<JN"),
        ("te*", b"tea"),
    ],
)
def test_matched_terms_are_those_by_which_the_query_finds(query, terms):
    node = Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT p TEXT PHONETIC dm:en")
    node.run("FT.CONFIG SET MAXEXPANSIONS 1")
    node.run("FT.SYNUPDATE i young kids child boy")
    node.run("HSET d t 'boy kids tea ten' p John")
    assert node.rows(f"FT.AGGREGATE i {query} APPLY matched_terms() AS m") == [{b"m": terms.split()}]

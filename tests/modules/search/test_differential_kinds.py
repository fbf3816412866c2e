"""Compares with Redis Stack every combination of a few things that random queries seldom bring together."""

from __future__ import annotations

from itertools import product

import pytest

from tests.modules.harness import Pair
from tests.modules.search.comparison import commands, same_values

pytestmark = pytest.mark.peers

IN_ORDER = "NOCONTENT", "SORTBY", "n", "LIMIT", 0, 1000


def compare(oracle, schema, batch):
    pair, batch = Pair(oracle, same_values), [f"FT.CREATE i SCHEMA n NUMERIC {schema}".split(), *batch]
    pair.reset(2)
    found = pair.first_difference(batch)
    assert found is None, f"{batch[found[0]]}\n{found[1]}"


def test_each_scorer_takes_synonyms_that_cover_no_document(oracle):
    batch = [("HSET", "a", "t", "couch"), ("FT.SYNUPDATE", "i", "g", "SKIPINITIALSCAN", "couch", "sofa")]
    scorers = "TFIDF", "TFIDF.DOCNORM", "BM25", "DISMAX", "DOCSCORE"
    for query, scorer in product(("couch", "sofa", "@t:couch", "couch|sofa", "couch ~sofa"), scorers):
        batch.append(("FT.SEARCH", "i", query, "SCORER", scorer))
    compare(oracle, "t TEXT u TEXT", batch)


@pytest.mark.parametrize("dialect", [1, 2, 3])
def test_each_prefix_reaches_as_far_over_each_kind_of_token(oracle, dialect):
    texts = "green", "green 15 tea 1e3 inf 15x", "15 tea 1e3 inf 15x", "pot", "green tea pot", "15 pot"
    batch = [("HSET", n, "n", n, "t", t, "u", u) for n, (t, u) in enumerate(product(texts, texts))]
    heads = ["@t:green", "-green", "~green", "@t:(green|pot)", "@t:gr*", '@t:"green"', "-@n:[0 9]"]
    tokens = ["tea", "15", "15x", "1e3", "te*", "*ea", "*ea*", "%tee%", "(tea)", '"tea"', "-tea"]
    if dialect > 1:
        heads += "@t:the", "@t:green=>{$weight:2}", "-green=>{$weight:2}"
        tokens += "inf", "$p", "$p*", "w't?a'", "15=>{$weight:2}"
    for parts in product(heads, tokens, ("", "pot", "po*", "|pot")):
        query = " ".join(parts)
        batch.append(("FT.SEARCH", "i", query, *IN_ORDER, "PARAMS", 2, "p", "tea", "DIALECT", dialect))
    compare(oracle, "t TEXT u TEXT", batch)


@pytest.mark.parametrize("kind", ["TAG SORTABLE", "TEXT SORTABLE", "TAG SORTABLE UNF"])
def test_sort_keys_are_folded_alike(oracle, kind):
    names = "Straßen", "STRASSEN", "Stratford", "STRAẞE", "ΠΑΣ", "πας", "ﬁn", "Fin", "İz", "µm", "Éa", "ǅ"
    batch = [("HSET", n, "s", name) for n, name in enumerate(names)]
    batch += commands("FT.SEARCH i * SORTBY s WITHSORTKEYS NOCONTENT LIMIT 0 20")
    batch += commands("FT.AGGREGATE i * GROUPBY 1 @s REDUCE COUNT 0 AS c SORTBY 1 @s MAX 20")
    compare(oracle, f"s {kind}", batch)


def test_only_an_alternative_that_matches_is_close_to_a_word(oracle):
    texts = "cup x x leaf mug", "leaf mug pot", "leaf cup", "leaf pot x x cup", "leaf mug x x pot x cup"
    batch = [("HSET", n, "n", n, "t", text) for n, text in enumerate(texts)]
    for query, order in product(("leaf (cup|(mug pot))", 'leaf (cup|"mug pot")'), ((), ("INORDER",))):
        batch.append(("FT.SEARCH", "i", query, *IN_ORDER, "SLOP", 0, *order, "DIALECT", 2))
    compare(oracle, "t TEXT", batch)

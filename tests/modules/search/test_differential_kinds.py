"""Compares with Redis Stack every combination of a few things that random queries seldom bring together."""

from __future__ import annotations

from itertools import product

import pytest

from tests.modules.harness import Pair
from tests.modules.search.test_differential import same_values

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

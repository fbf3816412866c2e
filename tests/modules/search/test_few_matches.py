"""The loops for a few matches give the answers of the general code, to the last bit."""

from __future__ import annotations

import math
import tracemalloc
from random import Random

import numpy as np
import pytest

from shoal.node.modules.search.index.loops import match_loops
from shoal.node.modules.search.index.matrix import ID_BITS, Matrix
from shoal.node.modules.search.query import steps
from shoal.node.modules.search.rows import ranking
from shoal.node.modules.search.showing import highlighting
from tests.modules.search.support import Searcher

TEXT = "shoe shoes Shoeing run RUNS running the sky skies dying die Yelled yell 42 _x École \u212aing king"
WORDS = TEXT.split()


@pytest.fixture(scope="module")
def node():
    node, rng = Searcher(), Random(1)
    node.run("FT.CREATE i SCHEMA t TEXT u TEXT WEIGHT 3 g TAG n NUMERIC")
    for key in range(150):
        t, u = (" ".join(rng.choices([*WORDS, r"\'runs", r"a\-b", "\\"], k=rng.randrange(12))) for _ in "tu")
        node("HSET", key % 120, "t", t, "u", u, "g", f"a{key % 3},b{key}", "n", rng.randrange(9))
    return node


def queries():
    rng = Random(2)
    forms = ("A", "A B", "A|B", "@u:A B", "A -B", "A ~@t:B", "@g:{a1|b40} A", "@n:[2 2] A", "sho* A")
    return [form.replace("A", word).replace("B", rng.choice(WORDS)) for form in forms for word in WORDS]


@pytest.mark.parametrize("options", ["WITHSCORES", "SORTBY n DESC"])
def test_scores_and_order_do_not_depend_on_the_number_of_matches(node, monkeypatch, options):
    def answers(few):
        monkeypatch.setattr(steps, "FEW", few)
        monkeypatch.setattr(ranking, "FEW", few)
        return [node("FT.SEARCH", "i", query, "NOCONTENT", *options.split()) for query in queries()]

    assert answers(1000) == answers(-1)


def test_the_lowest_numbers_are_those_of_a_full_sort():
    rng = np.random.default_rng(1)
    for size in range(30):
        numbers = rng.choice([math.nan, math.inf, -math.inf, 0.0, -0.0, 1], 2 * size).astype("f4")[::2]
        serials = rng.permutation(size)
        for count in (0, 1, 5, 40):
            assert list(match_loops.lowest(numbers, serials, count)) == list(
                np.lexsort((serials, numbers))[:count]
            )


def test_highlighting_passes_over_no_word_that_matches(node, monkeypatch):
    def answers(passes_over):
        monkeypatch.setattr(highlighting, "_is_latin", lambda text: passes_over)
        return [node("FT.SEARCH", "i", word, "HIGHLIGHT") for word in (*WORDS, r"a\-b", "%sly%", "*ing")]

    assert answers(True) == answers(False)


def test_a_stem_with_another_initial_is_highlighted():
    node = Searcher()
    node.run("FT.CREATE i LANGUAGE indonesian SCHEMA t TEXT")
    node("HSET", 1, "t", "membaca")
    assert node.rows("FT.SEARCH i baca HIGHLIGHT") == [{b"t": b"<b>membaca</b>"}]


@pytest.mark.parametrize("per_document", [1, 4])
def test_a_matrix_counts_the_memory_that_it_takes(per_document):
    matrix, vector = Matrix(16, np.float32, is_euclidean=True), np.ones(16, np.float32)
    tracemalloc.start()
    matrix.grow(1000)
    for row in range(1000 * per_document):
        matrix.add(row % 1000 | row // 1000 << ID_BITS, vector)
    taken, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert matrix.memory == pytest.approx(taken, rel=0.25)

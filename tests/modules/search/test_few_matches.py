"""The loops for a few matches give the answers of the general code, to the last bit."""

from __future__ import annotations

import math
import tracemalloc
from itertools import product
from random import Random

import numpy as np
import pytest

from shoal.node.modules.search.index import geometry, matrix, numbers, vectors
from shoal.node.modules.search.index.loops import match_loops
from shoal.node.modules.search.index.matrix import ID_BITS, Matrix
from shoal.node.modules.search.query import steps
from shoal.node.modules.search.rows import ranking
from shoal.node.modules.search.showing import highlighting
from tests.modules.search.support import Searcher, blob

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


@pytest.mark.slow
@pytest.mark.parametrize("options", ["WITHSCORES", "SORTBY n DESC WITHSORTKEYS"])
def test_scores_and_order_do_not_depend_on_the_number_of_matches(node, monkeypatch, options):
    def answers(few):
        for module in (steps, ranking, numbers):
            monkeypatch.setattr(module, "FEW", few)
        return [node("FT.SEARCH", "i", query, "NOCONTENT", *options.split()) for query in queries()]

    assert answers(1000) == answers(-1)


@pytest.mark.slow
@pytest.mark.parametrize("metric", ["COSINE", "IP", "L2"])
def test_distances_do_not_depend_on_the_number_of_vectors(monkeypatch, metric):
    def answers(few):
        def vector():
            scale = rng.choice((1, 1, 1, 1, 1, 0, 1e-42, 1e20, 3e38))
            return blob(*(scale * rng.uniform(-1, 1) for _ in range(19)))

        for module in (matrix, vectors, ranking):
            monkeypatch.setattr(module, "FEW", few)
        monkeypatch.setattr(matrix, "_FEW_BYTES", 100 * few)
        node, rng = Searcher(), Random(3)
        node.run(f"FT.CREATE i SCHEMA g TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 19 DISTANCE_METRIC {metric}")
        for key in range(150):
            node("HSET", key % 90, "g", key % 2, "v", vector())
        for key in range(10):
            node("HDEL", key, "v")
        assert len(node.keys("@g:{1}=>[KNN 90 @v $v]", "PARAMS", 2, "v", vector())) == 40
        line = "FT.SEARCH i '%s=>[KNN 9 @v $v AS d]' SORTBY d RETURN 1 d DIALECT 2 PARAMS 2 v"
        return [node.run(line % among, vector()) for among in ("*", "@g:{1}", "@g:{2}") * 15]

    assert answers(1000) == answers(-1)


@pytest.mark.parametrize("few", [1000, -1])
def test_a_box_meets_a_rectangle_that_it_touches(monkeypatch, few):
    monkeypatch.setattr(geometry, "FEW", few)
    corners = list(product([*range(7), math.nan], repeat=2))
    boxes = np.array([(x, y, 0, x + 1, y + 1, 0) for x, y in corners])
    mask = geometry.rectangles_meet(boxes, (2, 4, 0, 3, 5, 0))
    assert mask.tolist() == [1 <= x <= 3 and 3 <= y <= 5 for x, y in corners]


@pytest.mark.parametrize("element", [1e-45, 1e-42, 1e-30, 3e38])
def test_a_cosine_does_not_depend_on_the_length_of_a_vector(element):
    node = Searcher()
    node.run("FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE")
    node("HSET", "k", "v", blob(element, element))
    (row,) = node.rows("FT.SEARCH i '*=>[KNN 1 @v $v AS d]' DIALECT 2 PARAMS 2 v", blob(1, 0))
    assert float(row[b"d"]) == pytest.approx(1 - 0.5**0.5)


@pytest.mark.parametrize("limit", ["0 0", "3 4", "115 10", "120 1", "500 5"])
def test_a_page_is_the_same_with_and_without_a_merge(node, limit):
    query = f"* SORTBY n WITHSCORES WITHSORTKEYS WITHPAYLOADS LIMIT {limit}"
    assert node.run(f"FT.SEARCH i {query}") == node.run(f"FT.PROFILE i SEARCH QUERY {query}")[b"Results"]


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


def test_a_summary_does_not_count_the_stop_words_between_marks(monkeypatch):
    node, rng = Searcher(), Random(1)
    node.run("FT.CREATE i SCHEMA t TEXT")
    for key in range(10):
        node("HSET", key, "t", " ".join(rng.choices(["shoe", "the", "such", "hat"], [1, 5, 1, 8], k=200)))
    query = "FT.SEARCH i shoe SUMMARIZE FRAGS 20 LEN 12"
    passing_over = node.rows(query)
    monkeypatch.setattr(highlighting, "_is_latin", lambda text: False)
    assert node.rows(query) == passing_over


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

"""The graph that vector sets and search share, beside a list of its rows."""

from __future__ import annotations

import weakref

import numpy as np
import pytest

from shoal.node.modules.vector_graph import MIN_ROWS, Backlog, Graph, Shape
from tests.modules.search.support import Searcher


class Owner:
    def __init__(self, size):
        self.rng, self.backlog = np.random.default_rng(1), Backlog()
        self.vectors = [self.vector() for _ in range(size)]
        self.graph = Graph(Shape(6, "l2sq", "f32", 8, 30), self.vectors.__getitem__, size)
        self.graph.join(self.backlog, b"")
        self.finish()

    def vector(self):
        return self.rng.normal(size=6).astype("f4")

    def step(self):
        return self.backlog.step(lambda: 0, lambda name: None)

    def finish(self):
        while self.step():
            pass

    def replace(self, row, vector):
        self.vectors[row] = vector
        self.graph.forget(row)
        self.graph.link(row, 30)

    def remove(self):
        row = int(self.rng.integers(len(self.vectors)))
        self.vectors[row] = self.vectors[-1]
        self.vectors.pop()
        self.graph.remove(row)

    def recall(self):
        self.graph.check()
        hits = 0
        for query in (self.vector() for _ in range(20)):
            best = np.square(np.array(self.vectors) - query).sum(axis=1).argsort()[:10]
            rows = [*self.graph.candidates(query, 40, 10)[:10], *self.graph.unlinked()]
            assert len(rows) == len({*rows})
            hits += len({*best} & {*rows})
        return hits / 200

    def indexes(self):
        return [weakref.ref(generation.index) for generation in self.graph._generations]


@pytest.mark.parametrize("size", [MIN_ROWS, MIN_ROWS + 1])
def test_only_a_large_graph_has_nodes(size):
    owner = Owner(size)
    assert bool(owner.indexes()) == bool(owner.graph.memory) == (size > MIN_ROWS)
    assert len(owner.graph.unlinked()) == (0 if size > MIN_ROWS else size)


def test_a_successor_takes_over_after_many_updates_and_no_query_has_to_scan():
    owner = Owner(1200)
    fresh, [first] = owner.graph.memory, owner.indexes()
    for row in range(700):
        owner.replace(row, owner.vector())
    assert len(owner.indexes()) == 2 and owner.graph.memory == fresh * 1900 // 1200
    while owner.step():
        owner.remove()
        owner.replace(5, owner.vector())
        assert not len(owner.graph.unlinked()) and owner.recall() > 0.95
    assert first() is None and owner.graph.memory < 1.05 * fresh


def test_removed_rows_are_counted_until_their_nodes_are_freed():
    owner = Owner(4400)
    fresh, [first] = owner.graph.memory, owner.indexes()
    while len(owner.vectors) > 1101:
        owner.remove()
    assert owner.graph.memory == fresh and owner.recall() > 0.95
    owner.remove()
    assert first() is None and owner.graph.memory == fresh // 4
    owner.finish()
    assert owner.graph.linked == 1100 and owner.recall() > 0.95
    while len(owner.vectors) >= MIN_ROWS // 2:
        owner.remove()
    assert not owner.indexes() and not owner.graph.memory


def test_dead_nodes_around_a_query_hide_no_live_ones():
    owner = Owner(1200)
    query = owner.vector()
    for _ in range(300):
        owner.replace(0, query + owner.vector() / 100)
    assert len(owner.graph.candidates(query, 10, 10)) >= 10


def test_a_backlog_keeps_no_graph_alive():
    owner = Owner(0)
    Graph(Shape(6, "l2sq", "f32", 8, 30), owner.vectors.__getitem__, 2000).join(owner.backlog, b"")
    assert not owner.step()


@pytest.mark.parametrize(
    "write", [lambda n, blob: ("VADD", "v", "FP32", blob, n, "EF", 5), lambda n, blob: ("HSET", n, "v", blob)]
)
def test_the_node_counts_a_successor_and_then_only_that(write):
    node, rng = Searcher(), np.random.default_rng(1)
    node.run("FT.CREATE i SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 EF_CONSTRUCTION 5")

    def counted_after(writes, turns):
        for number in range(writes):
            node(*write(number, rng.normal(size=2).astype("f4").tobytes()))
        for _ in range(turns):
            node.turn()
        node.check()
        return node.keyspace.data_bytes

    fresh = counted_after(1010, 12)
    assert fresh < counted_after(520, 0) < counted_after(0, 2)
    assert counted_after(0, 12) == fresh

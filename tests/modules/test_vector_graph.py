"""The graph that vector sets and search share, beside a list of its rows."""

from __future__ import annotations

import weakref

import numpy as np
import pytest

from shoal.node.modules import vector_graph
from shoal.node.modules.vector_graph import MIN_ROWS, Backlog, Graph, Shape
from shoal.node.resp.writer import encode_command
from shoal.type_kit.nodes import rest_of
from tests.modules.search.support import Searcher, blob

usearch = pytest.importorskip("usearch", reason="it has no wheel for the newest Pythons")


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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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


# --- with a usearch that corrupts memory -----------------------------------------------------------

HNSW_FIELD = "VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"


@pytest.mark.parametrize("version", ["2.9.2", "2.26.0", "2.26.0rc1"])
def test_an_outdated_usearch_is_refused(monkeypatch, version):
    monkeypatch.setattr(usearch, "__version__", version)
    node = Searcher()
    node.run(f"FT.CREATE i SCHEMA flat {HNSW_FIELD.replace('HNSW', 'FLAT')}")
    fields = f"v {HNSW_FIELD}"
    for line in (
        "VADD set VALUES 2 1 2 a",
        f"FT.CREATE j SCHEMA {fields}",
        f"FT.ALTER i SCHEMA ADD {fields}",
    ):
        with pytest.raises(AssertionError, match=f"usearch {version} .* install"):
            node.run(line)
    assert node("DBSIZE") == 0


@pytest.mark.slow
def test_with_an_outdated_usearch_all_data_arrives_and_is_scanned(monkeypatch):
    source, replica, from_aof, from_snapshot, target = map(Searcher, range(1, 6))
    catch_up, size = replica.follow(source), MIN_ROWS + 50
    catch_up()
    source.start_aof()
    source.run(f"FT.CREATE i SCHEMA v {HNSW_FIELD}")
    target.run(f"FT.CREATE i SCHEMA v {HNSW_FIELD}")
    for number in range(size):
        source("VADD", "set", "FP32", blob(number, 1), number)
        source("HSET", number, "v", blob(number, 1))

    monkeypatch.setattr(usearch, "__version__", "2.26.0")
    monkeypatch.delattr(vector_graph, "Index")
    from_aof.load_aof(source.take_aof())
    from_snapshot.load_snapshot(rest_of(source.start_snapshot()))
    target.load_export(rest_of(source.start_export()) + encode_command(b"VADD late VALUES 2 1 2 a".split()))
    catch_up()
    assert target("VCARD", "late") == 1
    for node in (replica, from_aof, from_snapshot, target):
        for _ in range(20):
            node.turn()
        assert not node.keyspace.databases[0].stored(b"set").graph.is_incomplete
        assert node("DUMP", "set") and node("VCARD", "set") == size
        assert node("VSIM", "set", "FP32", blob(0, 1), "COUNT", 1) == [b"0"]
        assert node.keys("*=>[KNN 1 @v $v]", "PARAMS", 2, "v", blob(size, 1)) == [str(size - 1)]
        node.check()

"""The HNSW graph of a vector set or a VECTOR field. It only proposes candidates, and is never saved.

Its owner keeps the vectors in dense rows, and scans those that the graph lacks. So results are right at any
time, and a timer can build the graph row by row. Up to `MIN_ROWS`, or without usearch, all rows are scanned.

How it arises: usearch keeps the memory of a removed vector, and reusing its place reads the whole graph.
The rule: a node is never removed, only marked as dead. Once a third of the nodes are dead, the next new one
starts a successor, and queries ask both until that is complete. Where three quarters are dead, the nodes are
freed at once.
Why it ends: a removal takes constant time, and building a successor costs two insertions for each dead node.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Callable
from functools import cache
from typing import Any, NamedTuple, TypeAlias
from weakref import WeakKeyDictionary

import numpy as np
from numpy.typing import NDArray

from shoal.plugin import CommandError, KeyIndex

try:
    import usearch
    from usearch.index import Index
except (ImportError, OSError):  # it is not installed where it has no wheel
    HAS_USEARCH = False
else:
    HAS_USEARCH = True

Rows: TypeAlias = NDArray[Any]

MIN_ROWS = 1000
"""Up to this size, a scan is about as quick as a graph, which reserves 16 MB of address space."""
MAX_LINKS = 64
"""An insertion can take time in proportion to the cube of this number."""
MIN_USEARCH = "2.26.1"
"""Older versions corrupt the heap if an index has no key lookups. With them, no graph is built."""

_MAX_CANDIDATES = 10_000
_MAX_COMPARED_BYTES = 128 << 20
"""They bound one call of usearch, which cannot be interrupted."""
_SPARE_BYTES = 256 << 20
"""A graph is optional, so a new one must leave this much of a limited address space."""
_NODE_BYTES = 70
"""The estimated memory of a node, besides its vector and its links."""
_STEP_NS = 1_000_000
_MAX_ROWS_PER_STEP = 100
"""This ends a step of the timer where the clock stands still, as in the simulator."""
_NONE = -1
_BITS = {"f32": 32, "f16": 16, "i8": 8, "b1": 1}


class Shape(NamedTuple):
    """The parameters of a graph.

    The metric and the element type have usearch's names. `links` is M, and `effort` is EF for insertions.
    """

    dimensions: int
    metric: str
    element: str
    links: int
    effort: int


class _Generation:
    """One index of usearch, whose keys number the nodes in the order of their arrival."""

    def __init__(self, shape: Shape, size: int) -> None:
        # usearch takes the larger of `expansion_search` and the wanted count as EF, so with 1 the count
        # decides. Nodes are never fetched or removed by key, so they need no lookup table.
        self.index: Any = Index(
            ndim=shape.dimensions, metric=shape.metric, dtype=shape.element, connectivity=shape.links,
            expansion_search=1, enable_key_lookups=False,
        )  # fmt: skip
        self.nodes = array("i", [_NONE]) * size
        """Each row's node, or `_NONE` if this index lacks the row."""
        self.rows = array("i")
        """Each node's row, or `_NONE` if the node is dead."""
        self.live = 0
        """How many nodes are not dead."""

    def add(self, row: int, vector: NDArray[Any], effort: int) -> None:
        self.index.expansion_add = effort
        self.index.add(len(self.rows), vector, threads=1)
        self.nodes[row] = len(self.rows)
        self.rows.append(row)
        self.live += 1

    def forget(self, row: int) -> None:
        """Mark a row's node as dead, if it has one."""
        if (node := self.nodes[row]) != _NONE:
            self.nodes[row] = self.rows[node] = _NONE
            self.live -= 1

    def remove(self, row: int) -> None:
        """Mark a row's node as dead, and let the last row take the place of that row."""
        self.forget(row)
        if (moved := self.nodes.pop()) != _NONE:
            self.nodes[row] = moved
            self.rows[moved] = row

    def search(self, query: NDArray[Any], count: int, needed: int, most: int) -> tuple[Rows, Rows] | None:
        """Return about `count` live rows near the query and their distances, or None if it finds too few.

        It asks for more nodes in proportion to the dead ones. Those may still crowd a place, so it doubles
        the number, up to `most`, until it has the `needed` rows or all live ones.
        """
        asked = count * len(self.rows) // self.live
        while True:
            found = self.index.search(query, min(asked, most), threads=1)
            rows = _view(self.rows)[found.keys]
            distances = found.distances
            if self.live < len(self.rows):
                is_live = rows != _NONE
                rows = rows[is_live]
                distances = distances[is_live]
            if len(rows) >= min(needed, self.live):
                return rows, distances
            if asked >= most or len(found.keys) < asked:
                return None
            asked *= 2


def _view(numbers: array[int]) -> Rows:
    """Return a numpy view of an array. Do not keep it: the array cannot grow meanwhile."""
    return np.frombuffer(numbers, np.intc)


@cache
def _is_safe(version: str) -> bool:
    """Whether this version of usearch is at least `MIN_USEARCH`."""
    return [*map(int, re.findall(r"\d+", version))] >= [*map(int, MIN_USEARCH.split("."))]


def require_graphs() -> None:
    """Refuse a client's request for a graph if usearch is too old.

    Data from a file or another node must still load, so it is not checked.
    """
    if HAS_USEARCH and not _is_safe(usearch.__version__):
        raise CommandError(
            f"ERR usearch {usearch.__version__} would crash the node:"
            f" install 'usearch>={MIN_USEARCH}', and restart the node"
        )


def _can_build() -> bool:
    """Whether a new index may be created: there is spare address space, and usearch is recent enough."""
    try:
        np.empty(_SPARE_BYTES, np.uint8)  # never touched, so it takes no memory
    except MemoryError:
        return False
    return _is_safe(usearch.__version__)


class Graph:
    """The graph of an owner's `size` rows. The owner reports each change to them.

    `vector_at` returns a row's vector. It must not refer to the owner, as that would be a cycle.
    """

    def __init__(self, shape: Shape, vector_at: Callable[[int], NDArray[Any]], size: int = 0) -> None:
        self._shape = shape._replace(links=min(max(shape.links, 2), MAX_LINKS))
        self._vector_at = vector_at
        self.size = size
        self._generations: list[_Generation] = []
        """The newest comes last, and only that one grows."""
        self._backlog: Backlog | None = None
        self._min_rows = MIN_ROWS
        """Without an index, the size above which one is built."""
        vector_bytes = shape.dimensions * _BITS[shape.element] // 8
        self._node_bytes = _NODE_BYTES + vector_bytes + 9 * self._shape.links
        most = _MAX_COMPARED_BYTES // (self._shape.links * self._node_bytes)
        self.max_candidates = min(max(most, 10), _MAX_CANDIDATES)
        """The most nodes that one search may ask for."""
        self.name = b""
        self.memory = 0
        """In bytes. Apart from a successor, it includes the nodes that the timer is about to add."""
        self._changed()

    def join(self, backlog: Backlog, name: bytes) -> None:
        """Let a backlog complete the graph from now on. `name` is that of its key or index."""
        self._backlog = backlog
        self.name = name
        self._changed()

    # --- changing ----------------------------------------------------------------------------------

    def append(self) -> None:
        """Note that there is a new last row. Call `link`, or leave that to the timer."""
        self.size += 1
        for generation in self._generations:
            generation.nodes.append(_NONE)
        self._changed()

    def forget(self, row: int) -> None:
        """Note that a row has another vector. Call `link`, or leave that to the timer."""
        for generation in self._generations:
            generation.forget(row)
        self._changed()

    def remove(self, row: int) -> None:
        """Remove a row. The last row takes its place."""
        self.size -= 1
        for generation in self._generations:
            generation.remove(row)
        self._changed()

    def link(self, row: int, effort: int) -> None:
        """Add a row that the graph lacks, unless the owner is too small for a graph.

        If more than a third of the nodes are dead, this starts a successor first.
        """
        generations = self._generations
        if len(generations) == 1 and 2 * len(generations[0].rows) > 3 * generations[0].live and _can_build():
            generations.append(_Generation(self._shape, self.size))
        if self.is_incomplete:
            self._add(row, effort)

    def link_next(self) -> None:
        """Add the first row that the graph lacks."""
        # `_NONE` is below all nodes, so the first minimum is the first missing row.
        row = int(_view(self._generations[-1].nodes).argmin()) if self._generations else 0
        self._add(row, self._shape.effort)

    def _add(self, row: int, effort: int) -> None:
        """Add a row to the newest generation, or start the first with it.

        If none can be built now, the next attempt waits until the number of rows has doubled.
        """
        if not self._generations and _can_build():
            self._generations.append(_Generation(self._shape, self.size))
        if self._generations:
            self._generations[-1].add(row, self._vector_at(row), min(effort, self.max_candidates))
        else:
            self._min_rows = 2 * self.size
        self._changed()

    def _free(self) -> None:
        """Drop the generations that are no longer useful.

        These are those with three quarters of their nodes dead, one whose successor is complete, and all if
        few rows are left.
        """
        kept = [each for each in self._generations if 4 * each.live > len(each.rows)]
        if self.size < MIN_ROWS // 2:
            kept = []
        self._generations = kept[-1:] if kept and kept[-1].live == self.size else kept

    def _changed(self) -> None:
        """Drop useless generations, update `memory`, and enter the backlog if rows are missing."""
        self._free()
        nodes = sum(len(generation.rows) for generation in self._generations)
        if self.is_incomplete:
            nodes += self.size - self.linked if len(self._generations) < 2 else 0
            if self._backlog is not None:
                self._backlog.graphs[self] = None
        self.memory = nodes * self._node_bytes

    # --- reading -----------------------------------------------------------------------------------

    @property
    def is_incomplete(self) -> bool:
        """Whether the newest generation lacks rows, or the owner has grown enough to need a first one."""
        if self._generations:
            return self._generations[-1].live < self.size
        return self.size > self._min_rows and HAS_USEARCH

    @property
    def linked(self) -> int:
        """How many rows the graph has. While a successor is built, it may have more."""
        return max([generation.live for generation in self._generations], default=0)

    @property
    def max_level(self) -> int:
        """The highest layer of the HNSW graph, for VINFO. It is 0 without a graph."""
        return max([int(generation.index.max_level) for generation in self._generations], default=0)

    def candidates(self, query: NDArray[Any], count: int, needed: int = 0) -> Rows | None:
        """Return about `count` rows that are probably the nearest, nearest first.

        Returns None if it cannot find the `needed` number. The owner must then scan all rows.
        """
        parts = []
        for generation in self._generations:
            if (part := generation.search(query, count, needed, self.max_candidates)) is None:
                return None
            parts.append(part)
        if len(parts) < 2:
            return parts[0][0] if parts else None
        rows, distances = map(np.concatenate, zip(*parts, strict=True))
        # Merge by distance. A row that is in both generations is kept once.
        return np.array([*dict.fromkeys(rows[distances.argsort(kind="stable")].tolist())], np.intc)

    def unlinked(self) -> Rows:
        """Return the rows that `candidates` cannot propose."""
        if self.linked == self.size:
            return np.empty(0, np.intc)
        is_missing = np.ones(self.size, np.bool_)
        for generation in self._generations:
            is_missing &= _view(generation.nodes) == _NONE
        return is_missing.nonzero()[0]

    def check(self) -> None:
        """Assert that each generation's two maps are inverses, and agree with the counts."""
        for generation in self._generations:
            pairs = {(row, node) for row, node in enumerate(generation.nodes) if node != _NONE}
            assert pairs == {(row, node) for node, row in enumerate(generation.rows) if row != _NONE}
            assert (len(pairs), len(generation.nodes)) == (generation.live, self.size)


class Backlog(KeyIndex):
    """The graphs that lack rows. It follows no keys, but as an index it moves and ends with a database."""

    types = ()

    def __init__(self) -> None:
        # Weak, so that a deleted key's graph is freed and leaves the backlog by itself.
        self.graphs: WeakKeyDictionary[Graph, None] = WeakKeyDictionary()

    def step(self, clock_ns: Callable[[], int], recount: Callable[[bytes], None]) -> bool:
        """Add missing rows to the graphs for about a millisecond. Returns whether work is left.

        `recount` gets the name of each graph whose memory changes.
        """
        until_ns = clock_ns() + _STEP_NS
        for _ in range(_MAX_ROWS_PER_STEP):
            graph = next(iter(self.graphs), None)
            if graph is None or clock_ns() > until_ns:
                break
            memory = graph.memory
            if graph.is_incomplete:
                graph.link_next()
            else:
                del self.graphs[graph]
            if graph.memory != memory:
                recount(graph.name)
        return bool(self.graphs)

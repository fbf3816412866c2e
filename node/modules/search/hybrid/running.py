"""Runs FT.HYBRID, which fuses the best matches of a text query and of a vector search.

A *window* is the best few matches of one search. Each shard sends the rows of its own two windows. They
include all that it has in the cluster's windows, which the node that was asked selects (`fusion.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from functools import partial

import numpy as np

from shoal.node.modules.search.aggregating import Aggregation, Found, Parsed
from shoal.node.modules.search.aggregation.batches import Stream
from shoal.node.modules.search.aggregation.pipeline import run_stages, total_after
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.cluster.parts import answer_in_steps
from shoal.node.modules.search.cluster.queries import PARTIAL_WARNING
from shoal.node.modules.search.declarations import DEFAULT_DIALECT
from shoal.node.modules.search.hybrid.clauses import HybridOptions
from shoal.node.modules.search.hybrid.fusion import DISTANCE, SEARCH, TEXT_SCORE, VSIM
from shoal.node.modules.search.matching import QueryRequest, find_matches
from shoal.node.modules.search.query.nodes import And, Everything, Maybe, Node, Not, Or, Similar, Tags
from shoal.node.modules.search.query.planner import query_vector
from shoal.node.modules.search.rows.paging import Page, Pager, check_room_for_cursors
from shoal.node.modules.search.rows.ranking import first_by_number
from shoal.node.modules.search.words import shown
from shoal.plugin import Call, CommandError, Reply


class Hybrid(Aggregation):
    """One FT.HYBRID. As a `QueryRequest` it is the SEARCH clause, and `_vectors` is the VSIM clause."""

    part = b"HYBRID-PART"
    options: HybridOptions

    def __init__(self, call: Call, name: bytes, words: Sequence[bytes]) -> None:
        self.began_ns = call.clock_ns()
        super().__init__(call, name, words)
        self.root = self.root and _for_hybrid(self.root, "SEARCH")
        self._vectors = self._vector_request(call, name)
        # A row is a plain map of its fields, except from a cursor, which replies as FT.AGGREGATE's does.
        self.has_bare_rows = self.options.cursor is None

    def _parse(self, call: Call, words: Sequence[bytes]) -> Parsed:
        """Parse the arguments, with a dialect of at least 2.

        These options are not cached, because they hold the vector and the state of the fusion.
        """
        options = HybridOptions(words)
        options.dialect = max(DEFAULT_DIALECT(call), 2)
        return options.text, options, options.parameters

    def _vector_request(self, call: Call, name: bytes) -> QueryRequest:
        """Return the request for the VSIM clause: its vector search, restricted by its FILTER."""
        # The request parses the filter as its query. Then the vector search takes the place of that root.
        request = QueryRequest(call, name, self.options.filter, self.options, self.budget)
        node = self._node()
        among = request.root and _for_hybrid(request.root, "VSIM FILTER")
        request.root = node
        request.distance_names = [DISTANCE]
        request.nearest = None if node.count is None else node
        if not isinstance(among, Everything):
            request.add_filters([among or Not(Everything())])  # a filter without words matches nothing
        return request

    def _node(self) -> Similar:
        """Return the KNN or range node for the VSIM clause, and tell the fusion the field's metric."""
        options = self.options
        fusion = self.options.fusion
        field = self.definition.by_name.get(options.field)
        if field is None or field.vector is None:
            raise CommandError(f"Expected a VECTOR field `{shown(options.field)}`")
        blob = options.vector
        name = options.vector[1:]
        # A raw vector can begin with a dollar too. Its length tells it from a missing parameter.
        if blob.startswith(b"$"):
            if name not in options.parameters and len(blob) != field.vector.blob_bytes:
                raise CommandError(f"No such parameter `{shown(name)}`")
            blob = options.parameters.get(name, blob)
        count = fusion.neighbors and fusion.vector_window
        fusion.metric = field.vector.metric
        node = Similar(field.name, name, blob, count, options.radius, alias=DISTANCE)
        if field.vector.algorithm == b"HNSW":  # redisvl sends them for any field
            node.settings = options.vector_settings
        if options.cursor is not None:
            query_vector(node, field.vector)  # or else only the first read would fail
        return node

    @property
    def _is_ranked(self) -> bool:
        """Always true: a row may miss the cluster's windows, so no stage can run on the shards."""
        return True

    @property
    def _needs_order(self) -> bool:
        """Never true: the fusion orders the rows, so they need not be read from the oldest on."""
        return False

    @property
    def total(self) -> int:
        return total_after(self.stages, self.options.fusion.count)

    def _find(self) -> Found:
        """Run both searches on this node, and return the union of their windows.

        Each document has its text score and its distance, with NaN for a window that lacks it.
        """
        call = self.call
        options = self.options
        fusion = self.options.fusion
        texts = find_matches(call, self, options, needs_scores=True)
        vectors = find_matches(call, self._vectors, options, needs_scores=False)
        scores = np.full(len(texts.ids), texts.scores, np.float64)
        distances = vectors.distances[DISTANCE]
        best = first_by_number(-scores, texts.index.serials[texts.ids], fusion.window)
        nearest = first_by_number(distances, texts.index.serials[vectors.ids], fusion.vector_window)
        ids = np.sort(np.fromiter({*texts.ids[best].tolist(), *vectors.ids[nearest].tolist()}, np.int64))
        given = {name: np.full(len(ids), np.nan) for name in (TEXT_SCORE, DISTANCE)}
        given[TEXT_SCORE][ids.searchsorted(texts.ids[best])] = scores[best]
        given[DISTANCE][ids.searchsorted(vectors.ids[nearest])] = distances[nearest]
        return Found(ids, given, texts.visibility)

    def rows(self) -> Stream:
        """Yield the fused rows of all shards from the best on, through all stages."""
        fused = self.options.fusion.run(self._rounds(), self.budget)
        # Without keys, `Arrange` sorts by the ranks, which the fusion has set to the rows' places.
        return run_stages(self.stages, Arrange().sorted(fused, self.budget), self.budget)


def _for_hybrid(node: Node, clause: str) -> Node:
    """Return a copy of a query's tree in which tags have no score, as in Redis. The original may be cached.

    Raises an error, which names the `clause`, if the tree has a vector search.
    """
    if isinstance(node, Similar):
        raise CommandError(f"Vector expressions are not allowed in FT.HYBRID {clause}")
    if isinstance(node, Tags):
        node = copy(node)
        node.weight = 0.0
    elif isinstance(node, And | Or):
        node = copy(node)
        node.children = [_for_hybrid(child, clause) for child in node.children]
    elif isinstance(node, Not | Maybe):
        node = copy(node)
        node.child = _for_hybrid(node.child, clause)
    return node


class _FusedPager(Pager):
    """Replies in the form of FT.HYBRID."""

    _query: Hybrid

    def _results(self, call: Call, page: Page) -> Reply:
        """Return a page's rows with the total count, any warning, and the time in milliseconds."""
        query = self._query
        return {
            b"total_results": query.total,
            b"results": page.rows.take_array(page.count),
            b"warnings": [] if query.is_complete else [PARTIAL_WARNING],
            b"execution_time": (call.clock_ns() - query.began_ns) / 1e6,
        }


def ft_hybrid(call: Call, name: bytes, *words: bytes) -> Reply:
    """Reply with the fused rows. With WITHCURSOR, return a cursor for each of the two rankings instead."""
    query = Hybrid(call, name, words)
    if query.options.cursor is None:
        return call.run_in_steps(_FusedPager(query).read(call))
    check_room_for_cursors(call, query.definition.name, 2)
    cursors: dict[bytes, Reply] = {}
    # Each cursor needs a query of its own, because that holds the state of its reading and its fusion.
    for clause, each in ((SEARCH, query), (VSIM, Hybrid(call, name, words))):
        each.options.fusion.only = clause
        cursors[clause] = Pager(each).keep(call)
    return cursors


answer_hybrid = partial(answer_in_steps, kind=Hybrid)

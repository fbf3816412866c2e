"""The index of a VECTOR field.

Every vector is in a `Matrix`, which gives exact answers. An HNSW field also has a graph, which only proposes
candidates. A query takes whichever way costs less, so a small index or a narrow filter is always exact.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
from xxhash import xxh3_64_intdigest

from shoal.node.modules.search.definition import Field, VectorOptions
from shoal.node.modules.search.documents import Document, IndexingError
from shoal.node.modules.search.index.matrix import Matrix, Neighbors, Vector
from shoal.node.modules.search.index.parts import Ids, Mask, distinct, grown

_ELEMENTS = {b"FLOAT32": "<f4", b"FLOAT64": "<f8", b"FLOAT16": "<f2", b"INT8": "i1", b"UINT8": "u1"}
_MAX_IN_GRAPH = 1e16
"""The graph sees no larger element, so that none of its distances overflows."""

_ID_BITS = 32
_ID_MASK = (1 << _ID_BITS) - 1
"""A label is a document's id, with the number of the vector above it. A JSON path can lead to several."""

_ROWS_PER_CANDIDATE = 40
"""Finding one candidate in the graph costs about as much as scanning this many rows."""
_MAX_CANDIDATES = 10_000
"""A search in the graph cannot be interrupted."""
_ROW_BYTES = 130
_NODE_BYTES = 100


@np.errstate(all="ignore")
def to_vector(options: VectorOptions, source: bytes | list[Any]) -> Vector | None:
    """Convert a blob or JSON array of the right size. Returns None if an element is infinite or NaN."""
    dtype = np.float64 if options.element == b"FLOAT64" else np.float32
    vector: Vector
    if isinstance(source, list):
        vector = np.array(source, dtype)
    elif options.element == b"BFLOAT16":
        vector = (np.frombuffer(source, "<u2").astype(np.uint32) << 16).view(np.float32)
    else:
        vector = np.frombuffer(source, _ELEMENTS[options.element]).astype(dtype)
    square = float(vector.dot(vector))
    if not square < math.inf:
        if not np.isfinite(vector).all():
            return None
        if options.metric == b"COSINE":
            return to_vector(options, (vector / np.abs(vector).max()).tolist())
    if options.metric == b"COSINE" and square:
        vector /= math.sqrt(square)
    return vector


class Graph:
    def __init__(self, options: VectorOptions) -> None:
        from usearch.index import Index

        # Vectors of length 1 need no more than half precision to find candidates.
        is_half = self._is_half = options.metric == b"COSINE"
        links = max(options.links, 2)
        self.node_bytes = _NODE_BYTES + 8 * links + options.dimensions * (2 if is_half else 4)
        self._index = Index(
            ndim=options.dimensions,
            metric="l2sq" if options.metric == b"L2" else "ip",
            dtype="f16" if is_half else "f32",
            connectivity=links,
            expansion_add=options.ef_construction,
            expansion_search=1,
        )

    def add(self, label: int, vector: Vector) -> None:
        self._index.add(label, self._bounded(vector), threads=1)

    def remove(self, label: int) -> None:
        self._index.remove(label, threads=1)

    def candidates(self, query: Vector, count: int) -> Ids:
        labels: Ids = self._index.search(self._bounded(query), count, threads=1).keys.astype(np.int64)
        return labels

    def _bounded(self, vector: Vector) -> Vector:
        return vector if self._is_half else np.maximum(np.minimum(vector, _MAX_IN_GRAPH), -_MAX_IN_GRAPH)


class VectorIndex:
    """A distance that overflows is infinite, without a warning."""

    def __init__(self, field: Field, options: VectorOptions) -> None:
        self._field = field
        self.options = options
        dtype = np.float64 if options.element == b"FLOAT64" else np.float32
        self._matrix = Matrix(options.dimensions, dtype, is_euclidean=options.metric == b"L2")
        self._graph: Graph | None = None
        self._counts: Ids = np.empty(0, np.int64)
        """By id: the number of its vectors."""
        self._fingerprints: Ids = np.empty(0, np.int64)
        """By id: a hash of its vectors, so that a write to another field leaves the graph alone."""
        self._has_several = False
        """Whether any document has ever had more than one vector."""
        self.memory = 0

    def read(self, document: Document) -> list[Vector] | None:
        return [self._converted(source) for source in document.vectors(self._field)] or None

    def _converted(self, source: bytes | list[Any]) -> Vector:
        options = self.options
        if isinstance(source, list) and len(source) != options.dimensions:
            reason = f"Invalid vector length. Expected {options.dimensions}, got {len(source)}"
        elif not isinstance(source, list) and len(source) != options.blob_bytes:
            reason = f"Could not add vector with blob size {len(source)} (expected size {options.blob_bytes})"
        elif (vector := to_vector(options, source)) is None:
            reason = "Invalid vector element: it is not a finite number"
        else:
            return vector
        raise IndexingError(self._field, reason)

    @np.errstate(all="ignore")
    def put(self, id_: int, content: Sequence[Vector] | None) -> bool:
        packed = b"".join([vector.tobytes() for vector in content or ()])
        fingerprint = xxh3_64_intdigest(packed) >> 1 | 1 if content else 0
        if self._fingerprints.item(id_) == fingerprint:
            return False
        if self._graph is None and self.options.algorithm == b"HNSW":
            self._graph = Graph(self.options)
        stores = (self._matrix,) if self._graph is None else (self._matrix, self._graph)
        for store in stores:
            for number in range(self._counts.item(id_)):
                store.remove(id_ | number << _ID_BITS)
            for number, vector in enumerate(content or ()):
                store.add(id_ | number << _ID_BITS, vector)
        self._fingerprints[id_], self._counts[id_] = fingerprint, len(content or ())
        self._has_several |= len(content or ()) > 1
        node_bytes = 0 if self._graph is None else self._graph.node_bytes
        self.memory = len(self._matrix) * (_ROW_BYTES + self._matrix.row_bytes + node_bytes)
        return True

    def grow(self, capacity: int) -> None:
        self._counts, self._fingerprints = grown(self._counts, capacity), grown(self._fingerprints, capacity)

    @np.errstate(all="ignore")
    def nearest(
        self,
        query: Vector,
        count: int,
        effort: int,
        among: Ids | None,
        accept: Callable[[Ids], Mask] | None,
        check: Callable[[], None],
    ) -> Neighbors:
        """Return the `count` nearest documents `among` some or all, of those that `accept` allows.

        `effort` is EF_RUNTIME. If too few candidates remain, the search is repeated with more.
        """
        matrix = self._matrix
        eligible = len(matrix) if among is None else len(among)
        wanted, rows = count, None
        while True:
            proposed = max(effort, wanted if among is None else 2 * wanted * len(matrix) // max(eligible, 1))
            if self._graph is not None and _is_cheaper_in_graph(proposed, eligible):
                labels = self._graph.candidates(query, proposed)
                if among is not None:
                    is_eligible = np.zeros(len(self._counts), np.bool_)
                    is_eligible[among] = True
                    labels = labels[is_eligible[labels & _ID_MASK]]
                found, has_all = matrix.measured(query, matrix.rows_of(labels[: 2 * wanted]), check), False
            else:
                if among is not None and rows is None:
                    rows = matrix.rows_of(self._labels_of(among))
                found = matrix.closest(query, wanted, rows, check)
                has_all = len(found[0]) == (len(matrix) if rows is None else len(rows))
            ids, distances = _by_document(found) if self._has_several else found
            if accept is not None:
                mask = accept(ids)
                ids, distances = ids[mask], distances[mask]
            if len(ids) >= count or has_all:
                return ids[:count], distances[:count]
            check()
            wanted *= 4

    @np.errstate(all="ignore")
    def within(self, query: Vector, radius: float, check: Callable[[], None]) -> Neighbors:
        """Return the documents within a radius. The graph is asked until half its candidates lie outside."""
        matrix, proposed = self._matrix, max(self.options.ef_runtime, 32)
        while self._graph is not None and _is_cheaper_in_graph(proposed, len(matrix)):
            found = matrix.measured(query, matrix.rows_of(self._graph.candidates(query, proposed)), check)
            if len(found[1]) == proposed and found[1].item(proposed // 2) > radius:
                break
            check()
            proposed *= 4
        else:
            found = matrix.within(query, radius, check)
        ids, distances = _by_document(found) if self._has_several else found
        inside = distances <= distances.dtype.type(radius)
        return ids[inside], distances[inside]

    def _labels_of(self, ids: Ids) -> Ids:
        counts = self._counts[ids]
        if not self._has_several:
            return ids[counts.nonzero()]
        numbers = np.arange(counts.sum()) - (counts.cumsum() - counts).repeat(counts)
        labels: Ids = ids.repeat(counts) | numbers << _ID_BITS
        return labels


def _is_cheaper_in_graph(candidates: int, rows: int) -> bool:
    return candidates <= _MAX_CANDIDATES and max(candidates, 25) * _ROWS_PER_CANDIDATE < rows


def _by_document(found: Neighbors) -> Neighbors:
    """Keep the nearest vector of each document."""
    labels, distances = found
    ids = labels & _ID_MASK
    order = ids.argsort(kind="stable")
    firsts = np.sort(order[ids[order].searchsorted(distinct(ids))])
    return ids[firsts], distances[firsts]

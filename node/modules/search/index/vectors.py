"""The index of a VECTOR field.

Every vector is in a `Matrix`, which gives exact answers. An HNSW field also has a graph, which only proposes
candidates. A query takes whichever way costs less, so a small index or a narrow filter is always exact.

A vector has a *row* in the matrix, which the graph uses too, and a *label*: its document's id, with the
vector's number in that document above `ID_BITS`. `check` raises an error once the query's time is up.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
from xxhash import xxh3_64_intdigest

from shoal.node.modules.search.documents import Document, IndexingError
from shoal.node.modules.search.index.loops import FEW, match_loops
from shoal.node.modules.search.index.matrix import ID_BITS, Matrix, Neighbors, Vector
from shoal.node.modules.search.index.parts import Ids, Mask, distinct, grown
from shoal.node.modules.search.schema.definition import Field, VectorOptions
from shoal.node.modules.vector_graph import Graph, Rows, Shape

_ELEMENTS = {b"FLOAT32": "<f4", b"FLOAT64": "<f8", b"FLOAT16": "<f2", b"INT8": "i1", b"UINT8": "u1"}
_USUAL_ELEMENT = b"FLOAT32" if np.little_endian else None
"""Its blobs need no conversion."""
_MAX_IN_GRAPH = 1e16
"""The graph sees no larger element, so that none of its distances overflows."""

_ID_MASK = (1 << ID_BITS) - 1

_ROWS_PER_CANDIDATE = 40
"""Finding one candidate in the graph costs about as much as scanning this many rows."""


def to_vector(options: VectorOptions, source: bytes | list[Any]) -> Vector | None:
    """Convert a blob or JSON array of the right size. Returns None if an element is infinite or NaN.

    For the metric COSINE, the vector is scaled to a length of 1.
    """
    vector: Vector | None = None
    if options.element == _USUAL_ELEMENT and type(source) is bytes and options.dimensions <= 4 * FEW:
        vector = match_loops.vector_of(source, options.metric == b"COSINE")
    return _any_vector(options, source) if vector is None else vector


@np.errstate(all="ignore")
def _elements(options: VectorOptions, source: bytes | list[Any]) -> Vector:
    dtype = np.float64 if options.element == b"FLOAT64" else np.float32
    vector: Vector
    if isinstance(source, list):
        vector = np.array(source, dtype)
    elif options.element == b"BFLOAT16":
        # A bfloat16 is the upper half of a float32.
        vector = (np.frombuffer(source, "<u2").astype(np.uint32) << 16).view(np.float32)
    else:
        vector = np.frombuffer(source, _ELEMENTS[options.element]).astype(dtype)
    return vector


@np.errstate(all="ignore")
def _any_vector(options: VectorOptions, source: bytes | list[Any]) -> Vector | None:
    """Do the work of `to_vector` with numpy, for any type of element and any magnitude."""
    vector = _elements(options, source)
    if options.metric != b"COSINE":
        return vector if vector.dot(vector) < math.inf or np.isfinite(vector).all() else None
    square = np.square(vector, dtype=np.float64).cumsum().item(-1)  # added in order, as by the loop
    if match_loops.MIN_SQUARE < square < match_loops.MAX_SQUARE:
        vector /= math.sqrt(square)
        return vector
    # The squared length is out of range. Unless an element is not finite, scale the vector and try again.
    if not (largest := np.abs(vector).max()) < math.inf:
        return None
    return _any_vector(options, (vector / largest).tolist()) if largest else vector


def _for_graph(options: VectorOptions, vector: Vector) -> Vector:
    """Clamp the elements to `_MAX_IN_GRAPH`. A vector for COSINE has a length of 1, and needs no limit."""
    if math.isnan(vector.item(0)):  # it gets a place that few queries come near
        return np.full_like(vector, _MAX_IN_GRAPH if options.metric == b"L2" else 0)
    return (
        vector
        if options.metric == b"COSINE"
        else np.maximum(np.minimum(vector, _MAX_IN_GRAPH), -_MAX_IN_GRAPH)
    )


def _new_graph(options: VectorOptions, matrix: Matrix) -> Graph:
    """Create an empty HNSW graph that reads its vectors from the matrix.

    Vectors of length 1 need no more than half precision to find candidates.
    """
    metric = "l2sq" if options.metric == b"L2" else "ip"
    element = "f16" if options.metric == b"COSINE" else "f32"
    shape = Shape(options.dimensions, metric, element, options.links, options.ef_construction)
    return Graph(shape, lambda row: _for_graph(options, matrix.vector_at(row)))


class VectorIndex:
    """Finds the documents whose vectors are nearest to a query's. It implements `Part`.

    A distance that overflows is infinite, without a warning. A blob with an infinite element or a NaN is
    stored with only NaNs. It ranks as infinitely far, and its distance is NaN.
    """

    def __init__(self, field: Field, options: VectorOptions) -> None:
        self._field = field
        self.options = options
        dtype = np.float64 if options.element == b"FLOAT64" else np.float32
        self._matrix = Matrix(
            options.dimensions,
            dtype,
            is_euclidean=options.metric == b"L2",
            is_normalized=options.metric == b"COSINE",
        )
        self.graph = _new_graph(options, self._matrix) if options.algorithm == b"HNSW" else None
        self._counts: Ids = np.empty(0, np.int64)
        """By id: the number of its vectors."""
        self._fingerprints = array("Q")
        """By id: a hash of its vectors, so that a write to another field leaves the graph alone."""
        self._has_several = False
        """Whether any document has ever had more than one vector."""

    @property
    def count(self) -> int:
        return len(self._matrix)

    @property
    def memory(self) -> int:
        rows = self._matrix.memory
        return rows if self.graph is None else rows + self.graph.memory

    def read(self, document: Document) -> list[Vector] | None:
        """Return the document's vectors in this field, or None if it has none."""
        sources = document.vectors(self._field)
        return (
            [self._converted(sources[0])] if len(sources) == 1 else [*map(self._converted, sources)] or None
        )

    def _converted(self, source: bytes | list[Any]) -> Vector:
        """Convert a blob or a JSON array. Raises `IndexingError` for a wrong size or a wrong element."""
        options = self.options
        if isinstance(source, list) and len(source) != options.dimensions:
            reason = f"Invalid vector length. Expected {options.dimensions}, got {len(source)}"
        elif not isinstance(source, list) and len(source) != options.blob_bytes:
            reason = f"Could not add vector with blob size {len(source)} (expected size {options.blob_bytes})"
        elif (vector := to_vector(options, source)) is not None:
            return vector
        elif not isinstance(source, list):
            return np.full_like(_elements(options, source), math.nan)
        else:
            reason = "Invalid vector element: it is not a finite number"
        raise IndexingError(self._field, reason)

    def put(self, id_: int, content: Sequence[Vector] | None) -> bool:
        """Replace a document's vectors, or remove them with None. Returns whether they have changed."""
        buffers: Any = content  # before Python 3.12, the stubs of numpy do not say that an array is one
        # The lowest bit is set because 0 stands for no vectors.
        fingerprint = xxh3_64_intdigest(b"".join(buffers)) | 1 if content else 0
        if self._fingerprints[id_] == fingerprint:
            return False
        matrix = self._matrix
        graph = self.graph
        # The usual update, of one vector by one, keeps its row.
        if content and len(content) == 1 == self._counts.item(id_):
            row = matrix.replace(id_, content[0])
            self._fingerprints[id_] = fingerprint
            if graph is not None:
                # The old vector's node stays in the graph, marked as dead, and the row gets a new one.
                graph.forget(row)
                graph.link(row, self.options.ef_construction)
            return True
        for number in range(self._counts.item(id_)):
            row = matrix.remove(id_ | number << ID_BITS)
            if graph is not None:
                # The matrix has moved its last row into the gap, and the graph does the same.
                graph.remove(row)
        for number, vector in enumerate(content or ()):
            matrix.add(id_ | number << ID_BITS, vector)
            if graph is not None:
                graph.append()
        if graph is not None and content:  # the timer links a document's other vectors
            graph.link(len(matrix) - 1, self.options.ef_construction)
        self._fingerprints[id_] = fingerprint
        self._counts[id_] = len(content or ())
        self._has_several |= len(content or ()) > 1
        return True

    def grow(self, capacity: int) -> None:
        self._counts = grown(self._counts, capacity)
        self._fingerprints = self._fingerprints + array("Q", [0]) * (capacity - len(self._fingerprints))
        self._matrix.grow(capacity)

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
        wanted = count
        rows = None
        while True:
            candidates = None
            if self.graph is not None:
                # A filter drops candidates, so ask for more in proportion, and double that.
                proposed = wanted if among is None else 2 * wanted * len(matrix) // max(eligible, 1)
                candidates = self._candidates(query, max(effort, proposed), wanted, eligible)
            if candidates is not None:
                # The graph cannot propose rows that it has not linked yet, so those are scanned.
                unlinked = self._among(self._unlinked(), among)
                candidates = self._among(candidates, among)[: 2 * wanted]
                if len(unlinked) and len(candidates) >= wanted:  # with fewer, far rows would fill up
                    found = matrix.closest(query, wanted, np.concatenate((candidates, unlinked)), check)
                    found = found[0][:wanted], found[1][:wanted]
                else:
                    found = matrix.measured(query, candidates, check)
                has_all = False
            else:
                if among is not None and rows is None:
                    rows = (
                        matrix.rows_of(self._labels_of(among))
                        if self._has_several
                        else matrix.first_rows(among)
                    )
                found = matrix.closest(query, wanted, rows, check)
                has_all = len(found[0]) == (len(matrix) if rows is None else len(rows))
            ids, distances = _by_document(found) if self._has_several else found
            if accept is not None:
                mask = accept(ids)
                ids = ids[mask]
                distances = distances[mask]
            if len(ids) > count:
                ids = ids[:count]
                distances = distances[:count]
            if len(ids) == count or has_all:
                is_last_infinite = len(ids) and distances.item(-1) == math.inf
                return ids, self._with_nans(ids, distances) if is_last_infinite else distances
            check()
            wanted *= 4

    def _with_nans(self, ids: Ids, distances: Vector) -> Vector:
        """Give the distance NaN to the documents whose vector has one. Those of JSON cannot."""
        matrix = self._matrix
        has_nan = np.isnan(matrix.first_elements(matrix.first_rows(ids)))
        marked: Vector = np.where(has_nan, math.nan, distances)
        return marked

    @np.errstate(all="ignore")
    def within(self, query: Vector, radius: float, check: Callable[[], None]) -> Neighbors:
        """Return the documents within a radius, from the nearest on.

        The graph is asked for ever more candidates, until half of them lie outside. Without a graph, or once
        that would cost more than a scan, all rows are scanned.
        """
        matrix = self._matrix
        proposed = max(self.options.ef_runtime, 32)
        while (rows := self._candidates(query, proposed, proposed, len(matrix))) is not None:
            found = matrix.measured(query, rows, check)
            if len(rows) >= proposed and found[1].item(proposed // 2) > radius:
                if len(unlinked := self._unlinked()):
                    found = matrix.within(query, radius, np.concatenate((rows, unlinked)), check)
                break
            check()
            proposed *= 4
        else:
            found = matrix.within(query, radius, None, check)
        ids, distances = _by_document(found) if self._has_several else found
        inside = distances <= distances.dtype.type(radius)
        return ids[inside], distances[inside]

    def _candidates(self, query: Vector, count: int, needed: int, eligible: int) -> Rows | None:
        """Ask the graph for `count` candidates. Returns None if it is better to scan the `eligible` rows."""
        graph = self.graph
        if graph is None or count > graph.max_candidates:
            return None
        # Compare the costs. A search of the graph counts for at least 25 candidates, and for more while the
        # graph is only partly linked.
        if max(count, 25) * _ROWS_PER_CANDIDATE * graph.size >= eligible * graph.linked:
            return None
        return graph.candidates(_for_graph(self.options, query), count, needed)

    def _unlinked(self) -> Rows:
        assert self.graph is not None
        return self.graph.unlinked()

    def _among(self, rows: Rows, ids: Ids | None) -> Rows:
        """Keep the rows that belong to these documents. None stands for all documents."""
        if ids is None or not len(rows):
            return rows
        is_eligible = np.zeros(len(self._counts), np.bool_)
        is_eligible[ids] = True
        return rows.compress(is_eligible[self._matrix.labels_at(rows) & _ID_MASK])

    def _labels_of(self, ids: Ids) -> Ids:
        """Return the labels of all vectors of these documents."""
        counts = self._counts[ids]
        # For each vector, its number within its document: 0, 1, ... for each id in turn.
        numbers = np.arange(counts.sum()) - (counts.cumsum() - counts).repeat(counts)
        labels: Ids = ids.repeat(counts) | numbers << ID_BITS
        return labels


def _by_document(found: Neighbors) -> Neighbors:
    """Keep the nearest vector of each document."""
    labels, distances = found
    ids = labels & _ID_MASK
    order = ids.argsort(kind="stable")
    firsts = np.sort(order[ids[order].searchsorted(distinct(ids))])
    return ids[firsts], distances[firsts]

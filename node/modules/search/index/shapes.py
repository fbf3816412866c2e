"""The index of a GEOSHAPE field.

Each shape has a box. Boxes of a similar width form a layer, which is sorted by their left sides. So those
that can meet another box are one run in each layer. Numpy drops those that are too far away, and only the
shapes that remain go to the library.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable

import numpy as np
from xxhash import xxh3_64_intdigest

from shoal.node.modules.search.documents import Document, IndexingError
from shoal.node.modules.search.extras import library
from shoal.node.modules.search.index.geometry import (
    Shape,
    balls_meet,
    flat_shape,
    have_relation,
    rectangles_meet,
    spherical_shape,
)
from shoal.node.modules.search.index.numbers import SortedPairs, Span
from shoal.node.modules.search.index.parts import NO_IDS, Ids, Mask, grow_list, grown
from shoal.node.modules.search.index.wkt import ShapeError, read_rings
from shoal.node.modules.search.schema.definition import Field
from shoal.plugin import CommandError

_NARROWEST = 2.0**-30
_ENTRY_BYTES = 110
_PAIRS_PER_CALL = 1_000_000
"""The time is checked after the library may have compared this many pairs of edges."""


def _layer_of(left: float, right: float) -> float:
    """Return the layer of a box: the least power of 4 above its width."""
    return 4.0 ** math.ceil(math.frexp(max(right - left, _NARROWEST))[1] / 2)


class Strip:
    """The documents whose boxes may reach between two values of x. It is valid until the next change."""

    def __init__(self, layers: dict[float, SortedPairs], left: float, right: float) -> None:
        self._runs: list[tuple[SortedPairs, Span]] = []
        self.count = 0
        for width, pairs in layers.items():
            # The pairs are left sides, and a box of this layer reaches less than `width` beyond its own.
            span = pairs.span(left - width, right)
            self._runs.append((pairs, span))
            self.count += pairs.count(span)

    def ids(self) -> Ids:
        runs = [pairs.ids(span) for pairs, span in self._runs]
        return runs[0] if len(runs) == 1 else np.concatenate([NO_IDS, *runs])


class ShapeIndex:
    """Finds the documents whose shapes have some relation to a query's shape. It implements `Part`."""

    def __init__(self, field: Field) -> None:
        self._field = field
        is_flat = b"FLAT" in field.flags
        self._system = b"FLAT" if is_flat else b"SPHERICAL"
        self._shape = flat_shape if is_flat else spherical_shape
        self._may_meet = rectangles_meet if is_flat else balls_meet
        self._layers: dict[float, SortedPairs] = {}
        """By the greatest width of their boxes: the left sides of those, with the ids."""
        self._layer_sizes: Counter[float] = Counter()
        self._geometries: list[object] = []
        """By id, like the arrays."""
        self._boxes = np.empty((0, 6))
        self._points = self._sizes = self._fingerprints = NO_IDS
        """By id: the shape's number of points, its memory, and a hash of its text, which is 0 for no shape.
        """
        self.memory = 0

    def read(self, document: Document) -> tuple[int, Shape] | None:
        """Return a hash of the document's well-known text and its shape, or None if it has none."""
        texts = document.strings(self._field)
        if not texts:
            return None
        if len(texts) > 1:
            raise IndexingError(self._field, "GEOMETRY field does not support array type")
        try:
            # The hash must fit a signed 64-bit integer, and must not be 0.
            return xxh3_64_intdigest(texts[0]) >> 1 | 1, self._shape(read_rings(texts[0]))
        except ShapeError as error:
            raise IndexingError(self._field, f"Error indexing geoshape: {error}") from None

    def put(self, id_: int, content: tuple[int, Shape] | None) -> bool:
        """Replace a document's shape, or remove it with None. Returns whether it has changed."""
        old = self._fingerprints.item(id_)
        new, shape = content or (0, None)
        if old == new:
            return False
        self._fingerprints[id_] = new
        if old:
            self._remove(id_)
        if shape:
            self._geometries[id_], self._boxes[id_], self._points[id_], self._sizes[id_] = shape
            layer = _layer_of(shape.box[0], shape.box[3])
            if layer not in self._layers:
                self._layers[layer] = SortedPairs()
            self._layers[layer].add(shape.box[0], id_)
            self._layer_sizes[layer] += 1
            self.memory += _ENTRY_BYTES + shape.memory
        return True

    def _remove(self, id_: int) -> None:
        """Take a document's shape out of its layer, and drop the layer if that empties it."""
        left = self._boxes.item(id_, 0)
        layer = _layer_of(left, self._boxes.item(id_, 3))
        self._layers[layer].remove(left, id_)
        self._layer_sizes[layer] -= 1
        if not self._layer_sizes[layer]:
            del self._layers[layer]
        self._geometries[id_] = None
        self._boxes[id_] = np.nan
        self.memory -= _ENTRY_BYTES + self._sizes.item(id_)

    def containers(self) -> list[object]:
        """Return the containers that may be too large to free at once when the index is dropped."""
        return [self._geometries]

    def grow(self, capacity: int) -> None:
        """Make room for ids below `capacity`. The new ones have no shape."""
        grow_list(self._geometries, capacity)
        self._boxes = grown(self._boxes.ravel(), capacity * 6, np.nan).reshape(capacity, 6)
        self._points = grown(self._points, capacity)
        self._sizes = grown(self._sizes, capacity)
        self._fingerprints = grown(self._fingerprints, capacity)

    # --- queries -----------------------------------------------------------------------------------

    def query_shape(self, text: bytes) -> Shape:
        """Parse the well-known text of a query, and prepare a polygon for many comparisons."""
        try:
            shape = self._shape(read_rings(text))
        except ShapeError as error:
            raise CommandError(f"Error querying geoshape index: {error}") from None
        if shape.points > 1:
            library(self._system).prepare(shape.geometry)
        return shape

    def have_shapes(self, ids: Ids) -> Mask:
        return self._fingerprints[ids] > 0

    def strip_around(self, shape: Shape) -> Strip:
        """Return at least the documents that `are_near` accepts."""
        return Strip(self._layers, shape.box[0], shape.box[3])

    def are_near(self, shape: Shape, ids: Ids) -> Mask:
        """Return for each document whether its bounds overlap the shape's. Only then can the shapes meet."""
        return self._may_meet(self._boxes.take(ids, axis=0), shape.box)

    def relate(self, relation: bytes, shape: Shape, check: Callable[[], None], ids: list[int]) -> Mask:
        """Return for each document whether its shape has this exact relation to the query's.

        Each of the documents must have a shape. `check` may raise a timeout between two batches.
        """
        mask = np.empty(len(ids), np.bool_)
        geometries = np.fromiter(map(self._geometries.__getitem__, ids), object, len(ids))
        most_points = int(self._points[ids].max())
        # Two polygons may cost the square of all their edges. A point costs one pass over the other shape.
        batch_size = (
            _PAIRS_PER_CALL // (shape.points if most_points == 1 else (shape.points + most_points) ** 2) + 1
        )
        for start in range(0, len(ids), batch_size):
            check()
            some = slice(start, start + batch_size)
            mask[some] = have_relation(self._system, geometries[some], relation, shape)
        return mask

"""The index of a GEO field.

The earth is cut into bands of latitude, and points are sorted by band and then by longitude. So the box
around a circle is one run of points in each band that it touches.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Iterator
from typing import Any

import numpy as np

from shoal.node.modules.search.documents import Document, IndexingError
from shoal.node.modules.search.index.numbers import SortedPairs, Span
from shoal.node.modules.search.index.parts import BYTES_OVERHEAD, NO_IDS, Ids, Mask, distinct, grow_list
from shoal.node.modules.search.schema.definition import Field
from shoal.node.modules.search.words import to_number

EARTH_RADIUS = 6372797.560856
METERS = {b"m": 1.0, b"km": 1000.0, b"mi": 1609.34, b"ft": 0.3048}
MAX_LATITUDE = 85.05112878

_BANDS_PER_DEGREE = 20
_BAND_WIDTH = 512
"""More than the range of longitudes."""
_MAX_BANDS = 64
"""A taller box is read as one run, with all longitudes."""
_POINT_BYTES = 16
_PAIR_BYTES = 18

Point = tuple[float, float]
"""Longitude and latitude."""


def parse_point(text: bytes) -> Point | None:
    """Parse a longitude and a latitude. Returns None if they are malformed or out of range."""
    point = _coordinates(text)
    return point if point and is_on_earth(*point) else None


def _coordinates(text: bytes) -> Point | None:
    """Parse two numbers with a comma or a space between them, without checking their range."""
    longitude, _, latitude = text.partition(b"," if b"," in text else b" ")
    x = to_number(longitude.strip())
    y = to_number(latitude.strip())
    return (x, y) if x is not None and y is not None else None


def is_on_earth(longitude: float, latitude: float) -> bool:
    return abs(longitude) <= 180 and abs(latitude) <= MAX_LATITUDE


def meters_between(center: Point, longitudes: Any, latitudes: Any) -> Any:
    """Return the great-circle distance from the center, by the haversine formula, for numbers or arrays."""
    x = math.radians(center[0])
    y = math.radians(center[1])
    latitudes = np.radians(latitudes)
    across = np.sin((np.radians(longitudes) - x) / 2) ** 2 * math.cos(y) * np.cos(latitudes)
    return 2 * EARTH_RADIUS * np.arcsin(np.sqrt(np.minimum(np.sin((latitudes - y) / 2) ** 2 + across, 1)))


def _band(latitude: float) -> int:
    return math.floor(latitude * _BANDS_PER_DEGREE)


def _sort_keys(points: bytes) -> set[float]:
    """Return the key by which each of these packed points is sorted: its band, and then its longitude."""
    numbers = array("d", points)
    return {_band(y) * _BAND_WIDTH + x for x, y in zip(numbers[::2], numbers[1::2], strict=True)}


class PlaceIndex:
    """Finds the documents with a point inside a circle. It implements `Part`."""

    def __init__(self, field: Field) -> None:
        self._field = field
        self.pairs = SortedPairs()
        self._points: list[bytes | None] = []
        """By id: pairs of doubles."""
        self.memory = 0

    def read(self, document: Document) -> bytes | None:
        """Return the document's points as packed doubles, or None. Raises `IndexingError` for a bad one."""
        numbers = array("d")
        for text in document.strings(self._field):
            point = _coordinates(text)
            if point is None:
                raise IndexingError(self._field, "Invalid geo string")
            if not is_on_earth(*point):
                raise IndexingError(self._field, f"Invalid geo coordinates: {point[0]:f}, {point[1]:f}")
            numbers.extend(point)
        return numbers.tobytes() or None

    def put(self, id_: int, content: bytes | None) -> bool:
        """Replace a document's points, or remove them with None. Returns whether they have changed."""
        old = self._points[id_]
        if old == content:
            return False
        self._points[id_] = content
        for key in _sort_keys(old or b""):
            self.pairs.remove(key, id_)
        for key in _sort_keys(content or b""):
            self.pairs.add(key, id_)
        self.memory += _size(content) - _size(old)
        return True

    def containers(self) -> list[object]:
        """Return the containers that may be too large to free at once when the index is dropped."""
        return [self._points]

    def grow(self, capacity: int) -> None:
        grow_list(self._points, capacity)

    def spans_around(self, center: Point, meters: float) -> Iterator[Span]:
        """Yield runs that together have every point of the circle."""
        x, y = center
        # Half the height of the bounding box in degrees, with a margin for rounding.
        height = math.degrees(min(meters / EARTH_RADIUS, math.pi)) + 1e-9
        lowest = _band(y - height)
        highest = _band(y + height)
        if highest - lowest > _MAX_BANDS:
            yield self.pairs.span(lowest * _BAND_WIDTH - 180, highest * _BAND_WIDTH + 180)
            return
        # A degree of longitude is shortest at the side of the box that is nearer to a pole.
        width = height / math.cos(math.radians(abs(y) + height))
        for band in range(lowest, highest + 1):
            for middle in (x - 360, x, x + 360):  # a box can cross the date line
                west = max(middle - width, -180)
                east = min(middle + width, 180)
                if west <= east:
                    yield self.pairs.span(band * _BAND_WIDTH + west, band * _BAND_WIDTH + east)

    def ids_in(self, spans: list[Span]) -> Ids:
        """Return the distinct documents in the runs of `spans_around`. Some may lie outside the circle."""
        return distinct(np.concatenate([NO_IDS, *map(self.pairs.ids, spans)]))

    def are_within(self, ids: Ids, center: Point, meters: float) -> Mask:
        """Return for each document whether any of its points is at most `meters` from the center."""
        packed = [self._points[id_] or b"" for id_ in ids.tolist()]
        numbers = np.frombuffer(b"".join(packed), np.float64)
        # For each point, the position of its document in `ids`.
        owners = np.arange(len(ids)).repeat(np.fromiter(map(len, packed), np.int64) // _POINT_BYTES)
        mask = np.zeros(len(ids), np.bool_)
        mask[owners[meters_between(center, numbers[::2], numbers[1::2]) <= meters]] = True
        return mask


def _size(points: bytes | None) -> int:
    return 8 + BYTES_OVERHEAD + len(points) // _POINT_BYTES * (_POINT_BYTES + _PAIR_BYTES) if points else 0

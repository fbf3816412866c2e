"""The area of Valkey's GEOSEARCH BYPOLYGON. Its GEOSEARCHSTORE is propagated as it was typed."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise, product

from shoal.node.dataset.algorithms.geo_loops import Shape
from shoal.node.dataset.algorithms.geohash import Place, distance

_RADIANS = math.pi / 180.0


class Polygon(Shape):
    """A polygon whose edges are straight in longitude and latitude. Distances count from its centroid.

    It searches the same cells as Valkey, because their order decides which members COUNT ANY finds.
    """

    def __init__(self, vertices: Sequence[Place]) -> None:
        """Choose the cells by a circle that contains the bounding box, and prune them by that box itself."""
        self._edges = list(pairwise([vertices[-1], *vertices]))
        self._centroid = _centroid_of(vertices)
        west, *_, east = sorted(vertex.longitude for vertex in vertices)
        south, *_, north = sorted(vertex.latitude for vertex in vertices)
        corners = [Place(*corner) for corner in product((west, east), (south, north))]
        radius = max(distance(self._centroid, corner) for corner in corners)
        super().__init__(self._centroid.longitude, self._centroid.latitude, radius, radius, is_box=False)
        self._west = west
        self._east = east
        self._south = south
        self._north = north

    def distance_inside(self, longitude: float, latitude: float) -> float:
        """Return the distance, or -1 unless an odd number of edges passes east of the place."""
        place = Place(longitude, latitude)
        crossings = sum(_passes_east_of(place, *edge) for edge in self._edges)
        return distance(self._centroid, place) if crossings % 2 else -1


def _passes_east_of(place: Place, start: Place, end: Place) -> bool:
    """Whether the edge from `start` to `end` crosses the place's latitude to the east of it."""
    if (start.latitude > place.latitude) == (end.latitude > place.latitude):
        return False
    width = start.longitude - end.longitude
    height = start.latitude - end.latitude
    return place.longitude < end.longitude + width * (place.latitude - end.latitude) / height


def _centroid_of(vertices: Sequence[Place]) -> Place:
    """Return the direction of the sum of the vertices' unit vectors. `sum` and `hypot` round differently."""
    x = y = z = 0.0
    for vertex in vertices:
        longitude = vertex.longitude * _RADIANS
        latitude = vertex.latitude * _RADIANS
        x += math.cos(latitude) * math.cos(longitude)
        y += math.cos(latitude) * math.sin(longitude)
        z += math.sin(latitude)
    return Place(math.atan2(y, x) / _RADIANS, math.atan2(z, math.sqrt(x * x + y * y)) / _RADIANS)

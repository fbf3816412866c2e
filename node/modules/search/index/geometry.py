"""Shapes on a plane, by shapely, and on a sphere, by spherely."""

from __future__ import annotations

import math
from itertools import chain
from struct import pack
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from shoal.node.modules.search.extras import library
from shoal.node.modules.search.index.loops import FEW, match_loops
from shoal.node.modules.search.index.parts import Mask, Numbers
from shoal.node.modules.search.index.wkt import Ring, ShapeError

# Codes of geometry types in well-known binary (WKB).
_WKB_POINT = 1
_WKB_POLYGON = 3
_VALID = "Valid Geometry"
_HEMISPHERE = 1.41
"""A little less than the chord of a right angle."""
_ROUNDING = 1e-12
"""A margin for rounding errors, on the unit sphere."""
_ROUNDING_METERS = 1e-7
"""A point that is nearer to a border than this lies on it."""
_ROUNDING_RADIANS = _ROUNDING_METERS / 6_371_000
FEW_EDGES = 24
_STEP_DEGREES = 1e-6
"""How far `_are_near_border` moves a point."""
_PREDICATES = {b"WITHIN": "contains", b"CONTAINS": "within", b"INTERSECTS": "intersects"}
"""As seen from the query's shape, which must come first to be used in its prepared form."""


class Shape(NamedTuple):
    geometry: Any
    box: tuple[float, ...]
    """The lowest x, y and z, and the highest."""
    points: int
    memory: int
    """What the library takes, with the lookup tables that queries add."""


def rectangles_meet(boxes: NDArray[np.float64], box: tuple[float, ...]) -> Mask:
    """Return which bounding boxes overlap `box` in x and y. Each row is like `Shape.box`."""
    left, bottom, _, right, top, _ = box
    if len(boxes) <= FEW:
        mask: Mask = match_loops.rectangles_meet(boxes, left, bottom, right, top)
        return mask
    return (boxes[:, 0] <= right) & (boxes[:, 1] <= top) & (boxes[:, 3] >= left) & (boxes[:, 4] >= bottom)


def balls_meet(cubes: NDArray[np.float64], cube: tuple[float, ...]) -> Mask:
    """Return which of the balls that are inscribed in `cubes` overlap the one in `cube`.

    A spherical shape lies in the ball that its box encloses. The box covers far more of the sphere.
    """
    x, y, z = (cubes[:, n] + cubes[:, n + 3] - (cube[n] + cube[n + 3]) for n in range(3))
    diameters = cubes[:, 3] - cubes[:, 0] + (cube[3] - cube[0])
    mask: Mask = x * x + y * y + z * z <= diameters * diameters  # x, y and z are twice the centers' offsets
    return mask


def have_relation(system: bytes, geometries: Any, relation: bytes, query: Shape) -> Mask:
    """Return which geometries are WITHIN, CONTAIN or INTERSECT the query's shape.

    `system` is the coordinate system: FLAT or SPHERICAL.
    """
    if system == b"SPHERICAL" and relation != b"INTERSECTS":
        queries = np.full(len(geometries), query.geometry, object)
        if relation == b"CONTAINS":
            return _enclose(geometries, queries)
        return _enclose(queries, geometries, has_many_edges=query.points > FEW_EDGES)
    mask: Mask = getattr(library(system), _PREDICATES[relation])(query.geometry, geometries)
    if system == b"SPHERICAL":  # there, a border is no part of its polygon
        mask[~mask] = library(system).distance(query.geometry, geometries[~mask]) < _ROUNDING_METERS
    return mask


def _enclose(outer: Any, inner: Any, *, has_many_edges: bool = False) -> Mask:
    """Return for each pair of spherical geometries whether the outer one contains the inner one.

    Rounding puts a point of an edge on either side of it, so the library's answer is corrected in two cases.
    A point must be clear of the border, and a polygon may stick out by a sliver.
    With `has_many_edges`, the exact distance is measured only for points that are near the border.
    """
    spherely = library(b"SPHERICAL")
    mask: Mask = spherely.contains(outer, inner)
    has_border = spherely.get_dimension(outer) > 0
    is_point = spherely.get_dimension(inner) == 0
    # The doubtful answers: points that seem to be inside, and polygons that seem not to be.
    points = mask & has_border & is_point
    polygons = ~mask & has_border & ~is_point
    if has_many_edges and np.count_nonzero(points):
        points[points.nonzero()] = _are_near_border(outer[points], inner[points])
    if np.count_nonzero(points):
        around = outer[points]
        borders = spherely.boundary(around[:1] if around[0] is around[-1] else around)  # a query has just one
        mask[points] = spherely.distance(borders, inner[points]) >= _ROUNDING_METERS
    if np.count_nonzero(polygons):
        polygons[polygons.nonzero()] = spherely.intersects(outer[polygons], inner[polygons])
    if np.count_nonzero(polygons):
        outside = spherely.difference(inner[polygons], outer[polygons])
        mask[polygons] = spherely.area(outside) <= spherely.perimeter(outside) * _ROUNDING_METERS
    return mask


def _are_near_border(polygons: Any, points: Any) -> Mask:
    """Return for each point inside its polygon whether it is close to the border.

    It is if a tiny step to either side leaves the polygon. Unlike a distance, that test does not look at many
    edges.
    """
    spherely = library(b"SPHERICAL")
    mask = np.zeros(len(points), np.bool_)
    x = spherely.get_x(points)
    y = spherely.get_y(points)
    for step in (-_STEP_DEGREES, _STEP_DEGREES):  # at a slant that no usual edge has
        mask |= ~spherely.contains(polygons, spherely.points(x + step * math.e, (y + step).clip(-90, 90)))
    return mask


def flat_shape(rings: list[Ring]) -> Shape:
    """Build a point or a polygon on the plane. Raises `ShapeError` for an invalid polygon."""
    shapely = library(b"FLAT")
    points = sum(map(len, rings))
    geometry = shapely.from_wkb(_binary(rings))
    if points > 1 and (reason := shapely.is_valid_reason(geometry)) != _VALID:
        raise ShapeError(f"invalid geometry: {reason}")
    xs, ys = zip(*rings[0], strict=True)
    # An estimate in bytes: for the object, for each ring of a polygon, and for each point.
    memory = 200 + (points > 1) * 200 * len(rings) + 24 * points
    return Shape(geometry, (min(xs), min(ys), 0, max(xs), max(ys), 0), points, memory)


def _binary(rings: list[Ring]) -> bytes:
    """Encode a point or a polygon as little-endian well-known binary (WKB).

    Shapely reads well-known binary several times faster than lists of points.
    """
    if len(rings[0]) == 1:
        return pack("<BI2d", 1, _WKB_POINT, *rings[0][0])
    closed = [pack(f"<I{2 * len(ring) + 2}d", len(ring) + 1, *chain(*ring, ring[0])) for ring in rings]
    return pack("<BII", 1, _WKB_POLYGON, len(rings)) + b"".join(closed)


def spherical_shape(rings: list[Ring]) -> Shape:
    """Build a point or a polygon on the sphere. Raises `ShapeError` for an invalid polygon.

    Edges follow great circles, and a ring encloses its smaller side, unless that has both poles.
    """
    spherely = library(b"SPHERICAL")
    outline = rings[0]
    points = sum(map(len, rings))
    box = _box_in_space(rings)
    # An outline needs three distinct corners. Longitudes wrap around, and mean nothing at a pole.
    if points > 1 and len({(x % 360 if abs(y) != 90 else 0, y) for x, y in outline}) < 3:
        raise ShapeError("invalid geometry: Geometry has wrong topological dimension")
    try:
        geometry = _polygon(rings, box) if points > 1 else spherely.create_point(*outline[0])
    except (ValueError, RuntimeError) as error:
        raise ShapeError(f"invalid geometry: {error}") from None
    # An estimate in bytes: for the object, for each ring of a polygon, and for each point.
    memory = 600 + (points > 1) * 650 * len(rings) + 60 * points
    return Shape(geometry, box, points, memory)


def _polygon(rings: list[Ring], box: tuple[float, ...]) -> Any:
    """Build a spherical polygon from an outline and its holes.

    If the library refuses the rings, they may touch each other, so it gets a second try with shared corners.
    It takes the smaller side of the outline as the inside. If that has both poles, the other side is used.
    """
    spherely = library(b"SPHERICAL")
    try:
        polygon = spherely.create_polygon(rings[0], rings[1:])
    except (ValueError, RuntimeError):
        rings = _with_shared_corners(rings)
        polygon = spherely.create_polygon(rings[0], rings[1:])
    # The box is this wide only if the shape may exceed a hemisphere, as one with both poles does.
    if box[3] - box[0] > 2 * _HEMISPHERE and _has_both_poles(spherely.create_polygon(rings[0])):
        holes = [_counterclockwise(hole)[::-1] for hole in rings[1:]]
        return spherely.create_polygon(_counterclockwise(rings[0]), holes, oriented=True)
    return polygon


def _with_shared_corners(rings: list[Ring]) -> list[Ring]:
    """Split each edge at the corners of other rings that lie on it.

    A hole may touch the outline or another hole, but the library accepts that only at a corner of both.
    """
    if len(rings) == 1:
        return rings
    corners = list(chain(*rings))
    vectors = np.array(list(map(_unit_vector, corners)))
    split_rings = []
    first = 0
    for ring in rings:
        starts = vectors[first : first + len(ring)]
        ends = np.roll(starts, -1, axis=0)
        normals = np.cross(starts, ends - starts)
        own_corners = set(ring)
        split: Ring = []
        for corner, start, end, normal in zip(ring, starts, ends, normals, strict=True):
            touching = dict.fromkeys(corners[at] for at in _on_edge(vectors, start, end, normal))
            split += [corner, *(each for each in touching if each not in own_corners)]
            own_corners.update(touching)
        split_rings.append(split)
        first += len(ring)
        if sum(map(len, split_rings)) > first + len(corners):  # in a valid polygon, a corner splits one edge
            return rings
    return split_rings


def _on_edge(vectors: Numbers, start: Numbers, end: Numbers, normal: Numbers) -> list[int]:
    """Return the positions of the unit vectors that lie inside an edge, in order from its start."""
    on_circle = np.flatnonzero(np.abs(vectors @ normal) < _ROUNDING_RADIANS * math.hypot(*normal))
    from_start = vectors[on_circle] - start
    is_between = (from_start * (vectors[on_circle] - end)).sum(axis=1) < 0
    order = (from_start[is_between] @ (end - start)).argsort()
    positions: list[int] = on_circle[is_between][order].tolist()
    return positions


def _unit_vector(corner: tuple[float, float]) -> tuple[float, float, float]:
    """Convert a longitude and a latitude to a point on the unit sphere."""
    east, north = map(math.radians, corner)
    return math.cos(north) * math.cos(east), math.cos(north) * math.sin(east), math.sin(north)


def _has_both_poles(polygon: Any) -> bool:
    poles = library(b"SPHERICAL").points([0, 0], [90, -90])
    return bool(_enclose(np.full(2, polygon, object), poles).all())


def _counterclockwise(ring: Ring) -> Ring:
    """Return the ring in the direction that has the poles on its right."""
    return ring[::-1] if _has_both_poles(library(b"SPHERICAL").create_polygon(ring, oriented=True)) else ring


def _box_in_space(rings: list[Ring]) -> tuple[float, ...]:
    """Return the cube around a ball that contains the shape, which lies on the unit sphere.

    Unlike a range of coordinates, a box in space needs no rule for the poles or the date line. The ball is
    centered on the mean direction of the corners, and cuts a cap out of the sphere. A cap that is smaller
    than a hemisphere is convex, so if it has a polygon's corners, it has the polygon. A larger shape gets a
    ball of radius 2, which has the whole sphere.
    """
    corners = list(map(_unit_vector, chain(*rings)))
    x, y, z = map(math.fsum, zip(*corners, strict=True))
    length = math.hypot(x, y, z)
    x, y, z = center = (x / length, y / length, z / length) if length else corners[0]
    reach = max([math.dist(center, corner) for corner in corners])
    reach = (reach if reach < _HEMISPHERE else 2) + _ROUNDING
    return x - reach, y - reach, z - reach, x + reach, y + reach, z + reach

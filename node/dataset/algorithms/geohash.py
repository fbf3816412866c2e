"""Geohashes: longitude and latitude in a 52-bit score, so that nearby places tend to have close scores.

Each coordinate becomes a number of `step` bits, and the two are interleaved, longitude first. A cell is a
prefix of such a number, so the scores of its places form one range. A search covers the cell of its center
and the eight neighbors, with cells large enough to contain the area.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED
from shoal.support.lazy_dataclasses import dataclass

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native import geo_loops
else:
    from shoal.node.dataset.algorithms import geo_loops

STEP_MAX = 26
LATITUDE_LIMIT = 85.05112878
"""The latitude at which the Mercator projection becomes a square."""
LONGITUDE_LIMIT = 180.0


@dataclass(frozen=True, slots=True)
class Place:
    """A point on the earth, in degrees."""

    longitude: float
    latitude: float


def score_of(place: Place) -> int:
    """Return the score that GEOADD stores."""
    return geo_loops.cell_at(place.longitude, place.latitude, STEP_MAX, LATITUDE_LIMIT)


def place_of(score: float) -> Place:
    """Return the center of the cell that a score encodes."""
    bits = _as_uint64(score)
    return Place(geo_loops.longitude_of(bits), geo_loops.latitude_of(bits))


def _as_uint64(score: float) -> int:
    """Convert a score as a C cast does on x86-64, because GEO commands accept any sorted set.

    A score that is too large becomes 0. One that is too small becomes the sign bit.
    """
    if score >= 1 << 64:
        return 0
    return 1 << 63 if score < -(1 << 63) else int(score) & (1 << 64) - 1


def standard_geohash(place: Place) -> str:
    """Return the standard geohash, whose latitudes extend to the poles. Its last digit is always 0."""
    return geo_loops.standard_text(place.longitude, place.latitude).decode()


def distance(one: Place, other: Place) -> float:
    """Return the great-circle distance in meters."""
    return geo_loops.distance(one.longitude, one.latitude, other.longitude, other.latitude)


@dataclass(frozen=True, slots=True)
class Area:
    """A circle around `center`, or a box if it has a width and a height; in meters."""

    center: Place
    radius: float = 0.0
    box: tuple[float, float] | None = None
    """Width and height."""

    def distance_inside(self, place: Place) -> float | None:
        """Return the distance from the center, or None if the place is outside the area."""
        meters = self.shape().distance_inside(place.longitude, place.latitude)
        return None if meters < 0 else meters

    def shape(self) -> geo_loops.Shape:
        across = self.radius if self.box is None else self.box[0] / 2
        up = self.radius if self.box is None else self.box[1] / 2
        return geo_loops.Shape(self.center.longitude, self.center.latitude, across, up, self.box is not None)

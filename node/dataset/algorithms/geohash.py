"""Geohashes: longitude and latitude in a 52-bit score, so that nearby places tend to have close scores.

Each coordinate becomes a number of `step` bits, and the two are interleaved, longitude first. A cell is a
prefix of such a number, so the scores of its places form one range. A search covers the cell of its center
and the eight neighbors, with cells large enough to contain the area.

The formulas and their order of operations match Redis's, because scores and distances must agree to the last
bit. Source: Redis's description of GEOADD; the haversine formula on a sphere.
"""

from __future__ import annotations

import math

from shoal.lazy_dataclasses import dataclass

STEP_MAX = 26
LATITUDE_LIMIT = 85.05112878
"""The latitude at which the Mercator projection becomes a square."""
LONGITUDE_LIMIT = 180.0
EARTH_RADIUS_M = 6372797.560856

_RADIANS = math.pi / 180.0
_MERCATOR_MAX = 20037726.37
_EVEN_BITS = 0x5555555555555555
_ODD_BITS = 0xAAAAAAAAAAAAAAAA
_SPREADS = (
    (16, 0x0000FFFF0000FFFF),
    (8, 0x00FF00FF00FF00FF),
    (4, 0x0F0F0F0F0F0F0F0F),
    (2, 0x3333333333333333),
)
_ALPHABET = "0123456789bcdefghjkmnpqrstuvwxyz"
_GEOHASH_CHARACTERS = 10


@dataclass(frozen=True, slots=True)
class Place:
    """A point on the earth, in degrees."""

    longitude: float
    latitude: float


@dataclass(frozen=True, slots=True)
class Cell:
    """All places whose geohash starts with these `2 * step` bits."""

    bits: int
    step: int

    @property
    def scores(self) -> tuple[int, int]:
        """The half-open range of scores in the cell."""
        shift = 2 * (STEP_MAX - self.step)
        return self.bits << shift, (self.bits + 1) << shift

    @property
    def bounds(self) -> Bounds:
        size = 1 << self.step
        row, column = _every_second_bit(self.bits), _every_second_bit(self.bits >> 1)
        height, width = LATITUDE_LIMIT - -LATITUDE_LIMIT, LONGITUDE_LIMIT - -LONGITUDE_LIMIT
        return Bounds(
            -LONGITUDE_LIMIT + column / size * width,
            -LATITUDE_LIMIT + row / size * height,
            -LONGITUDE_LIMIT + (column + 1) / size * width,
            -LATITUDE_LIMIT + (row + 1) / size * height,
        )

    def neighbor(self, east: int, north: int) -> Cell:
        """Return an adjacent cell; each offset is -1, 0 or 1. Wraps around at the edge of the map."""
        used = (1 << 2 * self.step) - 1
        columns, rows = self.bits & _ODD_BITS, self.bits & _EVEN_BITS
        columns = _step_coordinate(columns, east, _ODD_BITS & used, _EVEN_BITS & used)
        rows = _step_coordinate(rows, north, _EVEN_BITS & used, _ODD_BITS & used)
        return Cell(columns | rows, self.step)


@dataclass(frozen=True, slots=True)
class Bounds:
    """A bounding box, in degrees."""

    west: float
    south: float
    east: float
    north: float


def _step_coordinate(bits: int, by: int, own: int, others: int) -> int:
    """Increment or decrement one of two interleaved numbers. Filling the gaps lets the carry through."""
    if by > 0:
        bits = bits + others + 1
    elif by < 0:
        bits = (bits | others) - (others + 1)
    return bits & own if by else bits


# --- coding ----------------------------------------------------------------------------------------


def cell_at(
    place: Place, step: int, longitude_limit: float = LONGITUDE_LIMIT, latitude_limit: float = LATITUDE_LIMIT
) -> Cell:
    """Return the cell of precision `step` that contains the place."""
    row = (place.latitude - -latitude_limit) / (latitude_limit - -latitude_limit)
    column = (place.longitude - -longitude_limit) / (longitude_limit - -longitude_limit)
    size = 1 << step
    return Cell(_spread(int(row * size)) | _spread(int(column * size)) << 1, step)


def score_of(place: Place) -> int:
    """Return the score that GEOADD stores."""
    return cell_at(place, STEP_MAX).bits


def place_of(score: float) -> Place:
    """Return the center of the cell that a score encodes."""
    bounds = Cell(_as_uint64(score), STEP_MAX).bounds
    return Place(
        _clamp((bounds.west + bounds.east) / 2, LONGITUDE_LIMIT),
        _clamp((bounds.south + bounds.north) / 2, LATITUDE_LIMIT),
    )


def _as_uint64(score: float) -> int:
    """Convert a score as a C cast does on x86-64, because GEO commands accept any sorted set.

    A score that is too large becomes 0. One that is too small becomes the sign bit.
    """
    if score >= 1 << 64:
        return 0
    return 1 << 63 if score < -(1 << 63) else int(score) & (1 << 64) - 1


def standard_geohash(place: Place) -> str:
    """Return the standard geohash, whose latitudes extend to the poles. Its last digit is always 0."""
    bits = cell_at(place, STEP_MAX, latitude_limit=90.0).bits
    digits = [_ALPHABET[bits >> 2 * STEP_MAX - 5 * (at + 1) & 31] for at in range(_GEOHASH_CHARACTERS)]
    return "".join(digits) + _ALPHABET[0]


def _clamp(degrees: float, limit: float) -> float:
    return max(-limit, min(degrees, limit))


def _spread(number: int) -> int:
    """Move the bits of a 32-bit number to the even positions of a 64-bit one."""
    for by, mask in _SPREADS:
        number = (number | number << by) & mask
    return (number | number << 1) & _EVEN_BITS


def _every_second_bit(bits: int) -> int:
    """The inverse of `_spread`."""
    bits &= _EVEN_BITS
    bits = (bits | bits >> 1) & 0x3333333333333333
    bits = (bits | bits >> 2) & 0x0F0F0F0F0F0F0F0F
    bits = (bits | bits >> 4) & 0x00FF00FF00FF00FF
    bits = (bits | bits >> 8) & 0x0000FFFF0000FFFF
    return (bits | bits >> 16) & 0x00000000FFFFFFFF


# --- measuring -------------------------------------------------------------------------------------


def distance(one: Place, other: Place) -> float:
    """Return the great-circle distance in meters."""
    half_longitude = math.sin((other.longitude * _RADIANS - one.longitude * _RADIANS) / 2)
    if half_longitude == 0:
        return _distance_north(one.latitude, other.latitude)
    first, second = one.latitude * _RADIANS, other.latitude * _RADIANS
    half_latitude = math.sin((second - first) / 2)
    chord = (
        half_latitude * half_latitude + math.cos(first) * math.cos(second) * half_longitude * half_longitude
    )
    return 2.0 * EARTH_RADIUS_M * math.asin(math.sqrt(chord))


def _distance_north(one: float, other: float) -> float:
    return EARTH_RADIUS_M * abs(other * _RADIANS - one * _RADIANS)


EVERYWHERE = Bounds(-math.inf, -math.inf, math.inf, math.inf)


@dataclass(frozen=True, slots=True)
class Area:
    """A circle around `center`, or a box if it has a width and a height; in meters."""

    center: Place
    radius: float = 0.0
    box: tuple[float, float] | None = None
    """Width and height."""

    def distance_inside(self, place: Place) -> float | None:
        """Return the distance from the center, or None if the place is outside the area."""
        if self.box is not None:
            width, height = self.box
            if _distance_north(place.latitude, self.center.latitude) > height / 2:
                return None
            if distance(place, Place(self.center.longitude, place.latitude)) > width / 2:
                return None
            return distance(self.center, place)
        meters = distance(self.center, place)
        return None if meters > self.radius else meters

    @property
    def reach(self) -> float:
        """The distance from the center to the farthest point."""
        if self.box is None:
            return self.radius
        width, height = self.box
        return math.sqrt((width / 2) * (width / 2) + (height / 2) * (height / 2))

    @property
    def bounds(self) -> Bounds:
        """The bounding box. Closer to a pole, the same width spans more degrees."""
        width, height = (self.radius, self.radius) if self.box is None else (self.box[0] / 2, self.box[1] / 2)
        longitude, latitude = self.center.longitude, self.center.latitude
        rise = height / EARTH_RADIUS_M / _RADIANS
        edge = latitude - rise if latitude < 0 else latitude + rise
        if math.isinf(edge):
            return EVERYWHERE
        spread = width / EARTH_RADIUS_M / math.cos(edge * _RADIANS) / _RADIANS
        return Bounds(longitude - spread, latitude - rise, longitude + spread, latitude + rise)

    def cells(self) -> list[Cell]:
        """Return the cell of the center and the neighbors that may overlap the area."""
        bounds, step = self.bounds, _step_for(self.reach, self.center.latitude)
        cell = cell_at(self.center, step)
        if step > 1 and not _covers(cell, bounds):
            step -= 1
            cell = cell_at(self.center, step)
        inside = cell.bounds
        may_skip = step >= 2
        reaches = {
            (0, -1): inside.south >= bounds.south,
            (0, 1): inside.north <= bounds.north,
            (-1, 0): inside.west >= bounds.west,
            (1, 0): inside.east <= bounds.east,
        }
        chosen = [cell]
        for east, north in _NEIGHBORS:
            sides = [side for side in ((east, 0), (0, north)) if side != (0, 0)]
            if not may_skip or all(reaches[side] for side in sides):
                chosen.append(cell.neighbor(east, north))
        return chosen


_NEIGHBORS = ((0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1))
"""(east, north) of the neighbors, in the order in which they are searched."""


def _step_for(meters: float, latitude: float) -> int:
    """Choose a precision whose cells are about as large as the distance, and larger near the poles."""
    if meters == 0:
        return STEP_MAX
    step = 1
    while meters < _MERCATOR_MAX:
        meters *= 2
        step += 1
    step -= 2
    if abs(latitude) > 66:
        step -= 1
    if abs(latitude) > 80:
        step -= 1
    return max(1, min(step, STEP_MAX))


def _covers(cell: Cell, bounds: Bounds) -> bool:
    """Whether the cell and its neighbors cover the bounds."""
    return (
        cell.neighbor(0, 1).bounds.north >= bounds.north
        and cell.neighbor(0, -1).bounds.south <= bounds.south
        and cell.neighbor(1, 0).bounds.east >= bounds.east
        and cell.neighbor(-1, 0).bounds.west <= bounds.west
    )

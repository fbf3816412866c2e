# cython: annotation_typing=False
"""The arithmetic of geohashes, on plain numbers. `geohash.py` explains them.

A cell is given by its `bits` and its `step`: the number of bits of each coordinate. Its column counts from
the west, and its row from the south. Angles are in degrees, and lengths in meters.

The formulas and their order of operations match Redis's, because scores and distances must agree to the last
bit. Source: Redis's description of GEOADD; the haversine formula on a sphere.
"""

import math

_STEP_MAX = 26
_LATITUDE_LIMIT = 85.05112878
_LONGITUDE_LIMIT = 180.0
_EARTH_RADIUS = 6372797.560856
_MERCATOR_MAX = 20037726.37
_RADIANS = math.pi / 180.0
# Masks in which groups of so many set and clear bits alternate.
_EVERY_1 = 0x5555555555555555
_EVERY_2 = 0x3333333333333333
_EVERY_4 = 0x0F0F0F0F0F0F0F0F
_EVERY_8 = 0x00FF00FF00FF00FF
_EVERY_16 = 0x0000FFFF0000FFFF
_EVERY_32 = 0x00000000FFFFFFFF
_ALPHABET = b"0123456789bcdefghjkmnpqrstuvwxyz"
# (east, north) of the neighbors, in the order in which they are searched
_NEIGHBORS = ((0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1))


# --- coding ------------------------------------------------------------------------------------------


def cell_at(longitude: float, latitude: float, step: int, latitude_limit: float) -> int:
    """The bits of the cell that contains a place."""
    row = _index_of(latitude, latitude_limit, step)
    return _spread(row) | _spread(_index_of(longitude, _LONGITUDE_LIMIT, step)) << 1


def longitude_of(bits: int) -> float:
    """The longitude of the center of a cell of the finest step."""
    return _center(_every_second_bit(bits >> 1), _LONGITUDE_LIMIT)


def latitude_of(bits: int) -> float:
    return _center(_every_second_bit(bits), _LATITUDE_LIMIT)


def standard_text(longitude: float, latitude: float) -> bytes:
    """The standard geohash, whose latitudes extend to the poles. Its last digit is always 0."""
    bits = cell_at(longitude, latitude, _STEP_MAX, 90.0)
    text = bytearray(b"00000000000")
    for at in range(10):
        text[at] = _ALPHABET[bits >> 2 * _STEP_MAX - 5 * (at + 1) & 31]
    return bytes(text)


def _index_of(degrees: float, limit: float, step: int) -> int:
    """The row or the column that contains a coordinate, which lies between `-limit` and `limit`."""
    return int((degrees - -limit) / (limit - -limit) * (1 << step))


def _edge(index: float, limit: float, step: int) -> float:
    """Where a row or a column starts."""
    return -limit + index / (1 << step) * (limit - -limit)


def _center(index: int, limit: float) -> float:
    middle = (_edge(index, limit, _STEP_MAX) + _edge(index + 1, limit, _STEP_MAX)) / 2
    return max(-limit, min(middle, limit))


def _spread(bits: int) -> int:
    """Move the bits of a 32-bit number to the even positions of a 64-bit one."""
    bits = (bits | bits << 16) & _EVERY_16
    bits = (bits | bits << 8) & _EVERY_8
    bits = (bits | bits << 4) & _EVERY_4
    bits = (bits | bits << 2) & _EVERY_2
    return (bits | bits << 1) & _EVERY_1


def _every_second_bit(bits: int) -> int:
    """The inverse of `_spread`."""
    bits &= _EVERY_1
    bits = (bits | bits >> 1) & _EVERY_2
    bits = (bits | bits >> 2) & _EVERY_4
    bits = (bits | bits >> 4) & _EVERY_8
    bits = (bits | bits >> 8) & _EVERY_16
    return (bits | bits >> 16) & _EVERY_32


def _moved(index: int, by: int, step: int) -> int:
    """An adjacent row or column. Wraps around at the edge of the map."""
    return (index + by) & ((1 << step) - 1) if by else index


# --- measuring ---------------------------------------------------------------------------------------


def distance(longitude: float, latitude: float, other_longitude: float, other_latitude: float) -> float:
    """The great-circle distance."""
    half_longitude = math.sin((other_longitude * _RADIANS - longitude * _RADIANS) / 2)
    if half_longitude == 0:
        return _distance_north(latitude, other_latitude)
    first = latitude * _RADIANS
    second = other_latitude * _RADIANS
    half_latitude = math.sin((second - first) / 2)
    chord = (
        half_latitude * half_latitude + math.cos(first) * math.cos(second) * half_longitude * half_longitude
    )
    return 2.0 * _EARTH_RADIUS * math.asin(min(math.sqrt(chord), 1.0))


def _distance_north(one: float, other: float) -> float:
    return _EARTH_RADIUS * abs(other * _RADIANS - one * _RADIANS)


def _step_for(meters: float, latitude: float) -> int:
    """Choose a precision whose cells are about as large as the distance, and larger near the poles."""
    if meters == 0:
        return _STEP_MAX
    step = 1
    while meters < _MERCATOR_MAX:
        meters *= 2
        step += 1
    step -= 2
    if abs(latitude) > 66:
        step -= 1
    if abs(latitude) > 80:
        step -= 1
    return max(1, min(step, _STEP_MAX))


class Shape:
    """A box that extends `across` to the east and west and `up` to the north and south, or a circle."""

    def __init__(self, longitude: float, latitude: float, across: float, up: float, is_box: bool) -> None:
        self._longitude = longitude
        self._latitude = latitude
        self._across = across
        self._up = up
        self._is_box = is_box
        # The bounding box extends `rise` degrees north and south, and `spread` degrees east and west.
        rise = up / _EARTH_RADIUS / _RADIANS
        edge = latitude - rise if latitude < 0 else latitude + rise
        # Closer to a pole, the same width spans more degrees.
        spread = rise if math.isinf(edge) else across / _EARTH_RADIUS / math.cos(edge * _RADIANS) / _RADIANS
        self._west = longitude - spread
        self._east = longitude + spread
        self._south = latitude - rise
        self._north = latitude + rise

    def distance_inside(self, longitude: float, latitude: float) -> float:
        """The distance of a place from the center, or -1 if it is outside."""
        north = _distance_north(latitude, self._latitude)
        if self._is_box:
            if north > self._up or distance(longitude, latitude, self._longitude, latitude) > self._across:
                return -1
            return distance(self._longitude, self._latitude, longitude, latitude)
        if north > self._up * 1.001 + 1:  # saves the sines, with a margin for their rounding
            return -1
        meters = distance(self._longitude, self._latitude, longitude, latitude)
        return -1 if meters > self._up else meters

    def matches(self, pairs: list[tuple[bytes, float]]) -> list[tuple[bytes, float, float]]:
        """Each member that is inside, with its score and its distance. The scores are from `score_ranges`."""
        found = []
        for member, score in pairs:
            bits = int(score)
            meters = self.distance_inside(longitude_of(bits), latitude_of(bits))
            if meters >= 0:
                found.append((member, score, meters))
        return found

    def score_ranges(self) -> list[tuple[float, float]]:
        """The half-open ranges of the center's cell, and of the neighbors that may overlap the shape."""
        across = self._across
        up = self._up
        step = _step_for(math.sqrt(across * across + up * up) if self._is_box else up, self._latitude)
        if step > 1 and not self._is_covered(step):
            step -= 1
        column = _index_of(self._longitude, _LONGITUDE_LIMIT, step)
        row = _index_of(self._latitude, _LATITUDE_LIMIT, step)
        ranges = [_scores_of(column, row, step)]
        for east, north in _NEIGHBORS:
            if step < 2 or self._reaches(column, row, step, east, north):
                scores = _scores_of(_moved(column, east, step), _moved(row, north, step), step)
                # A shape that wraps around the earth has the same cell on both sides.
                if len(ranges) == 1 or scores != ranges[-1]:
                    ranges.append(scores)
        return ranges

    def _is_covered(self, step: int) -> bool:
        """Whether the center's cell and its neighbors cover the shape."""
        column = _index_of(self._longitude, _LONGITUDE_LIMIT, step)
        row = _index_of(self._latitude, _LATITUDE_LIMIT, step)
        return (
            _edge(_moved(row, 1, step) + 1, _LATITUDE_LIMIT, step) >= self._north
            and _edge(_moved(row, -1, step), _LATITUDE_LIMIT, step) <= self._south
            and _edge(_moved(column, 1, step) + 1, _LONGITUDE_LIMIT, step) >= self._east
            and _edge(_moved(column, -1, step), _LONGITUDE_LIMIT, step) <= self._west
        )

    def _reaches(self, column: int, row: int, step: int, east: int, north: int) -> bool:
        """Whether the shape extends beyond a cell in this direction."""
        return (
            (north >= 0 or _edge(row, _LATITUDE_LIMIT, step) >= self._south)
            and (north <= 0 or _edge(row + 1, _LATITUDE_LIMIT, step) <= self._north)
            and (east >= 0 or _edge(column, _LONGITUDE_LIMIT, step) >= self._west)
            and (east <= 0 or _edge(column + 1, _LONGITUDE_LIMIT, step) <= self._east)
        )


def _scores_of(column: int, row: int, step: int) -> tuple[float, float]:
    """The half-open range of the scores in a cell."""
    bits = _spread(row) | _spread(column) << 1
    shift = 2 * (_STEP_MAX - step)
    return float(bits << shift), float((bits + 1) << shift)

"""Reads a POINT or POLYGON in well-known text.

Unlike the libraries' readers, Redis takes a ring that is not closed, and needs no commas.
"""

from __future__ import annotations

from typing import TypeAlias

from shoal.node.modules.search.words import shown, to_number

MAX_TEXT_BYTES = 1 << 20
MAX_POINTS = 5000
"""The libraries cannot be interrupted, and may compare each edge with each other."""
MAX_COORDINATE = 1e100

Ring: TypeAlias = list[tuple[float, float]]
"""No point equals the one before it, and the last does not repeat the first."""

_TOO_FEW_POINTS = "invalid geometry: Geometry has too few points"


class ShapeError(Exception):
    """The text is not a valid shape. The message becomes part of an error reply."""


def read_rings(text: bytes) -> list[Ring]:
    """Return a polygon's outline and its holes. A point is one ring with one point."""
    if not text.startswith((b"POI", b"POL")):
        raise ShapeError("unknown geometry type")
    if len(text) > MAX_TEXT_BYTES:
        raise ShapeError(f"the text is longer than {MAX_TEXT_BYTES} bytes")
    reader = _Reader(text)
    kind = b"POINT" if text.startswith(b"POI") else b"POLYGON"
    if not reader.skip(kind):
        raise ShapeError(f"Should start with '{kind.decode()}'' in ({shown(text)})")
    if reader.skip(b"EMPTY"):
        raise ShapeError(_TOO_FEW_POINTS)
    reader.expect(b"(")
    rings = [[reader.point()]] if kind == b"POINT" else reader.rings()
    reader.expect(b")")
    if not reader.skip(b""):
        raise reader.error("Too many tokens")
    if not rings:
        raise ShapeError(_TOO_FEW_POINTS)
    return rings


class _Reader:
    """Reads well-known text token by token."""

    def __init__(self, text: bytes) -> None:
        self._text = text
        self._points = 0
        spaced = text.replace(b"(", b" ( ").replace(b")", b" ) ").replace(b",", b" , ")
        self._tokens = [b"", *reversed(spaced.split())]
        """The next one is last. An empty one marks the end."""

    def error(self, reason: str) -> ShapeError:
        place = f" at '{shown(self._tokens[-1])}'" if self._tokens[-1] else ""
        return ShapeError(f"{reason}{place} in '{shown(self._text)}'")

    def skip(self, token: bytes) -> bool:
        """Move past the next token if it is this one, and return whether it was."""
        if is_next := self._tokens[-1] == token:
            del self._tokens[-1]
        return is_next

    def expect(self, token: bytes) -> None:
        if not self.skip(token):
            raise self.error(f"Expected '{token.decode()}'")

    def rings(self) -> list[Ring]:
        """Read the rings of a polygon, up to its closing parenthesis."""
        rings = []
        while self._tokens[-1] not in (b")", b""):
            rings.append(self._ring())
            self.skip(b",")
        return rings

    def _ring(self) -> Ring:
        """Read a ring in parentheses. Drops consecutive duplicates, and a last point equal to the first."""
        self.expect(b"(")
        ring: Ring = []
        while self._tokens[-1] not in (b")", b""):
            point = self.point()
            if not ring or point != ring[-1]:
                ring.append(point)
            self.skip(b",")
        self.expect(b")")
        if ring and ring[0] == ring[-1]:
            del ring[-1]
        if len(ring) < 3:
            raise ShapeError(_TOO_FEW_POINTS)
        return ring

    def point(self) -> tuple[float, float]:
        self._points += 1
        if self._points > MAX_POINTS:
            raise ShapeError(f"the shape has more than {MAX_POINTS} points")
        return self._coordinate(), self._coordinate()

    def _coordinate(self) -> float:
        """Read one number. The errors are worded as in Redis."""
        number = to_number(self._tokens[-1])
        if number is None:
            raise self.error("bad lexical cast: source type value could not be interpreted as target")
        if abs(number) > MAX_COORDINATE:
            raise ShapeError("invalid geometry: Geometry has point(s) with invalid coordinate(s)")
        del self._tokens[-1]
        return number

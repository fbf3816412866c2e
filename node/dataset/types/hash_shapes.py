"""Shapes: the ordered field names of a hash, stored once for all hashes that share them.

Most hashes are records: 100,000 of them have the same ten fields. They share a shape, and each stores only
its values. JavaScript engines call this hidden classes.

Other hashes are maps, whose fields are unique ids. A shape for each would waste memory and time. So a list of
fields becomes a shape only when it is seen for the second time. The first time, only its checksum is kept.
Both caches are cleared when they are full. Common shapes return at once, and existing hashes keep their
reference to a shape that was dropped.
"""

from __future__ import annotations

from binascii import crc32

MAX_FIELDS = 32
"""Small, because reaching a value means skipping those before it."""
MAX_FIELD_BYTES = 64
MAX_SHAPES = 512
MAX_SEEN = 4096

Fields = tuple[bytes, ...]


class Shape:
    """Field names in insertion order, and the position of each."""

    __slots__ = ("fields", "positions")

    def __init__(self, fields: Fields) -> None:
        self.fields = fields
        self.positions = {field: position for position, field in enumerate(fields)}


NO_FIELDS = Shape(())
_shapes: dict[Fields, Shape] = {(): NO_FIELDS}
_seen: set[int] = set()


def shape_of(fields: Fields) -> Shape | None:
    """Return the shape for these fields, or None if they are unsuitable or seen for the first time."""
    return _shapes.get(fields) or _learn(fields)


def _learn(fields: Fields) -> Shape | None:
    """Create and cache a shape if these fields were seen before, and are few, short and unique."""
    if len(fields) > MAX_FIELDS:
        return None
    checksum = crc32(b"\0".join(fields))  # a collision is harmless: it creates a shape early
    if checksum not in _seen:
        if len(_seen) >= MAX_SEEN:
            _seen.clear()
        _seen.add(checksum)
        return None
    if len(set(fields)) < len(fields) or max(map(len, fields)) > MAX_FIELD_BYTES:
        return None
    if len(_shapes) >= MAX_SHAPES:
        _shapes.clear()
        _shapes[()] = NO_FIELDS
    shape = _shapes[fields] = Shape(fields)
    return shape

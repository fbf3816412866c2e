"""Parses RESP and keeps each element's type, to distinguish a status from a string or a map from an array."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

Reply = tuple[bytes, object]
"""The type byte and the content: a line's text, a string's bytes or an aggregate's elements."""

_LINES = frozenset({b"+", b"-", b":", b",", b"(", b"#", b"_"})
_STRINGS = frozenset({b"$", b"=", b"!"})
_VALUES_PER_ELEMENT = {b"*": 1, b"~": 1, b">": 1, b"%": 2, b"|": 2}


def parse_all(data: bytes) -> list[Reply]:
    """Parse a sequence of complete replies."""
    lines = data.split(b"\r\n")
    rest = lines.pop()
    assert not rest, f"a reply ends with {rest[-40:]!r}"
    return _parse(iter(lines), None)


def _parse(lines: Iterator[bytes], count: int | None) -> list[Reply]:
    """Parse the next `count` replies, or all of them."""
    found: list[Reply] = []
    for line in islice(lines, count):
        kind, head = line[:1], line[1:]
        if kind in _LINES:
            found.append((kind, head))
        elif (size := int(head)) < 0:
            assert kind in _STRINGS or kind in _VALUES_PER_ELEMENT, line
            found.append((kind, None))
        elif kind in _STRINGS:
            text = next(lines)
            found.append((kind, text if len(text) == size else _whole_string(text, lines, size)))
        else:
            found.append((kind, _parse(lines, size * _VALUES_PER_ELEMENT[kind])))
    assert count is None or len(found) == count, f"{count} elements were announced: {found}"
    return found


def _whole_string(first: bytes, lines: Iterator[bytes], size: int) -> bytes:
    """Join the lines of a string that contains line breaks."""
    text = bytearray(first)
    while len(text) < size:
        text += b"\r\n" + next(lines)
    assert len(text) == size, f"{size} bytes were announced: {text[:80]!r}"
    return bytes(text)


def sorted_parts(reply: Reply) -> Reply:
    """Sort the elements of an aggregate."""
    kind, parts = reply
    return (kind, sorted(parts, key=repr)) if isinstance(parts, list) else reply


def sorted_pairs(reply: Reply) -> Reply:
    """Sort the name-value pairs of a flat aggregate."""
    kind, parts = reply
    if not isinstance(parts, list):
        return reply
    return kind, sorted(zip(parts[::2], parts[1::2], strict=False), key=repr)

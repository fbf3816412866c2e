"""Encodes ("frames") runs of bulk strings: the body of an array, without its header.

Framing is the main cost of a long reply, so it avoids a call per string. It also works in batches: each
string is read several times, and a few hundred strings fit in the CPU cache.
"""

from __future__ import annotations

from collections.abc import Sequence

import hiredis

NEXT_HEADERS = tuple(b"\r\n$%d\r\n" % size for size in range(512))
"""The bytes between two bulk strings, indexed by the length of the second."""
PART = 512
"""How many strings of a long reply are framed at a time."""
_reader = hiredis.Reader()
"""Empty between calls of `unframe`."""


def frame(texts: Sequence[bytes]) -> bytes:
    """Encode one or more bulk strings."""
    if len(texts) > PART:
        return b"".join([frame(texts[start : start + PART]) for start in range(0, len(texts), PART)])
    framed = frame_short(texts)
    if framed is None:
        return b"".join([b"$%d\r\n%b\r\n" % (len(text), text) for text in texts])
    return framed


def frame_short(texts: Sequence[bytes]) -> bytes | None:
    """Like `frame`, but returns None if a string has 512 bytes or more.

    Strings of equal length need only one `join`. Comparing the first and last rules that case out cheaply.
    """
    try:
        if len(texts[0]) == len(texts[-1]) and len(sizes := set(map(len, texts))) == 1:
            header = NEXT_HEADERS[sizes.pop()]
            return header[2:] + header.join(texts) + b"\r\n"
        return b"".join([NEXT_HEADERS[len(text)] + text for text in texts])[2:] + b"\r\n"
    except IndexError:
        return None


def unframe(framed: bytes, count: int) -> list[bytes]:
    """The inverse of `frame`."""
    _reader.feed(b"*%d\r\n%b" % (count, framed))
    texts: list[bytes] = _reader.gets()
    return texts

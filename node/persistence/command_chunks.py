"""Encodes the many short commands of a large value, one chunk at a time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.node.resp.writer import encode_command


def encode_chunk(commands: Iterator[Sequence[bytes]], min_bytes: int) -> bytes:
    """Encode the next commands until they have `min_bytes`. The result is empty if none are left."""
    chunk = bytearray()
    for argv in commands:
        chunk += encode_command(argv)
        if len(chunk) >= min_bytes:
            break
    return bytes(chunk)

"""The two operations that build the digests of DEBUG DIGEST. A digest is a SHA-1 as an integer."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha1

DIGEST_BYTES = 20

from_bytes = int.from_bytes


def add(digest: int, data: bytes | bytearray | memoryview) -> int:
    """Mix in data whose position does not matter."""
    return digest ^ from_bytes(sha1(data).digest())


def chain(digest: int, *parts: bytes | bytearray | memoryview) -> int:
    """Mix in parts whose order matters."""
    return chain_all(digest, parts)


def chain_all(digest: int, parts: Iterable[bytes | bytearray | memoryview]) -> int:
    for data in parts:
        digest ^= from_bytes(sha1(data).digest())
        digest = from_bytes(sha1(digest.to_bytes(DIGEST_BYTES)).digest())
    return digest


def add_digest(digest: int, other: int) -> int:
    return add(digest, other.to_bytes(DIGEST_BYTES))

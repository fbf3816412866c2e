"""Fingerprints, which tell whether a key has changed since an import copied it. No I/O."""

from __future__ import annotations

import marshal
from collections.abc import Iterable
from hashlib import sha1
from typing import NamedTuple

from shoal.cli.network.replies import Reply

FOOTER_BYTES = 10
"""A DUMP payload ends with its format's version and a checksum, which differ between servers."""
CHUNKED = "chunks:"
_EMPTY_SHA1 = sha1(usedforsecurity=False)
"""Copying it is faster than having OpenSSL look up the algorithm."""


class Fingerprint(NamedTuple):
    digest: str
    """A `payload_digest` or a `ChunkDigest`."""
    expiry_ms: int
    """The Unix time, or 0."""

    @property
    def is_chunked(self) -> bool:
        return self.digest.startswith(CHUNKED)


UNKNOWN = Fingerprint("", 0)
"""No key has this fingerprint."""


def payload_digest(payload: bytes) -> str:
    """Hash a DUMP payload with SHA-1, which is the only hash function that scripts have.

    Equal values can have different payloads: DUMP lists a hash or a set in the order of its table.
    """
    digest = _EMPTY_SHA1.copy()
    digest.update(payload[:-FOOTER_BYTES])
    return digest.hexdigest()


def expiry_of(reply: Reply) -> int:
    """Convert the reply to PEXPIRETIME. It is 0 if the key has no expiry, or the server does not tell."""
    return max(reply, 0) if isinstance(reply, int) else 0


class ChunkDigest:
    """The sum of the hashes of a value's elements. It depends neither on their order nor on the server."""

    def __init__(self, type_name: bytes) -> None:
        self._sum = 0
        self.add([(type_name,)])

    def add(self, elements: Iterable[tuple[bytes | float, ...]]) -> None:
        for element in elements:
            encoded = marshal.dumps(element, 2)  # later versions also encode the identity of objects
            self._sum += int.from_bytes(sha1(encoded, usedforsecurity=False).digest())

    def __str__(self) -> str:
        return f"{CHUNKED}{self._sum:x}"

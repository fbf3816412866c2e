"""Make the DUMP payloads of module values comparable, with the server's own reader."""

from __future__ import annotations

from hashlib import sha256

from shoal.node.persistence.errors import NeedMore, RdbError
from shoal.node.persistence.module_encoding import encode_id, uncompressed
from shoal.node.persistence.rdb_format import MODULE
from shoal.node.persistence.rdb_source import RdbSource

_SUGGESTIONS = encode_id("trietype0", 1)
_SCORE_BYTES = 8


def module_digest(payload: bytes) -> str | None:
    """Hash the DUMP payload of a module's value, or return None if it is anything else.

    It tells whether two servers have the same value for a key.
    The hash ignores what differs between servers: the compression, and the order of suggestions.
    """
    source = RdbSource(payload)
    digest = sha256()
    try:
        if source.byte() != MODULE:
            return None
        read = _sorted_suggestions if payload.startswith(_SUGGESTIONS, 1) else uncompressed
        for piece in read(source):
            digest.update(piece)
    except (NeedMore, RdbError):
        return None
    return digest.hexdigest()


def _sorted_suggestions(source: RdbSource) -> list[bytes]:
    """Read the entries of FT.SUGADD, which Redis saves in the order of its trie and their scores."""

    def item() -> RdbSource:
        source.length()  # its kind
        return source

    source.take(len(_SUGGESTIONS))
    entries = []
    for _ in range(item().length()):
        text = item().string()
        score = item().take(_SCORE_BYTES)
        payload = item().string()[:-1]  # Redis saves the byte for a terminator, but never initializes it
        entries.append(repr((text, score, payload)).encode())
    return sorted(entries)

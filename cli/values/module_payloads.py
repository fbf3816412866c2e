"""Make the DUMP payloads of module values and strings comparable, with the server's own reader."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from struct import pack

from shoal.node.persistence.errors import NeedMore, RdbError
from shoal.node.persistence.module_encoding import encode_id, uncompressed
from shoal.node.persistence.rdb_format import MODULE
from shoal.node.persistence.rdb_source import RdbSource

_SUGGESTIONS = encode_id("trietype0", 1)
_T_DIGEST = encode_id("TDIS-TYPE", 0)
_DOUBLE_BYTES = 8
_WEIGHT_OF_ONE = pack("<d", 1.0)


def module_digest(payload: bytes) -> str | None:
    """Hash the DUMP payload of a module's value, or return None if it is anything else.

    It tells whether two servers have the same value for a key.
    The hash ignores what differs between servers: the compression, the order of suggestions, and how a
    t-digest saves a single observation.
    """
    source = RdbSource(payload)
    digest = sha256()
    try:
        if source.byte() != MODULE:
            return None
        for piece in _pieces(payload, source):
            digest.update(piece)
    except (NeedMore, RdbError):
        return None
    return digest.hexdigest()


def read_string(payload: bytes) -> bytes:
    """Return the string in a string's payload. It is empty if the payload is damaged."""
    try:
        return RdbSource(payload[1:]).string()
    except (NeedMore, RdbError):
        return b""


def _pieces(payload: bytes, source: RdbSource) -> Iterable[bytes]:
    """Read the value, from its module's ID on, in the form that is the same on all servers."""
    if payload.startswith(_SUGGESTIONS, 1):
        return _sorted_suggestions(source)
    if payload.startswith(_T_DIGEST, 1):
        return _t_digest(source)
    return uncompressed(source)


def _sorted_suggestions(source: RdbSource) -> list[bytes]:
    """Read the entries of FT.SUGADD, which Redis saves in the order of its trie and their scores."""
    source.take(len(_SUGGESTIONS))
    entries = []
    for _ in range(_integer(source)):
        text = _string(source)
        score = _double(source)
        payload = _string(source)[:-1]  # Redis saves the byte for a terminator, but never initializes it
        entries.append(repr((text, score, payload)).encode())
    return sorted(entries)


def _t_digest(source: RdbSource) -> list[bytes]:
    """Read a t-digest's compression, its range and its centroids."""
    source.take(len(_T_DIGEST))
    compression, minimum, maximum = [_double(source) for _ in range(3)]
    _capacity, merged, unmerged, _compressions = [_integer(source) for _ in range(4)]
    _sums_of_weights = [_double(source) for _ in range(2)]
    means_and_weights = [_double(source) for _ in range(2 * merged)]
    if unmerged and not merged:  # Redis never merges a single observation, and saves no centroid for it
        means_and_weights = [minimum, _WEIGHT_OF_ONE]
    return [compression, minimum, maximum, *means_and_weights]


def _integer(source: RdbSource) -> int:
    source.length()  # the kind of the item
    return source.length()


def _double(source: RdbSource) -> bytes:
    source.length()  # the kind of the item
    return source.take(_DOUBLE_BYTES)


def _string(source: RdbSource) -> bytes:
    source.length()  # the kind of the item
    return source.string()

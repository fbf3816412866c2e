"""Which DUMP payloads a server reads, as its INFO tells, and what their types hold. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

_RDB_VERSIONS = {(8, 8): 14, (8, 6): 13, (7, 4): 12, (7, 2): 11, (7, 0): 10, (5, 0): 9}
"""The first release of Redis with each version. Valkey reports itself as Redis 7.2."""
_OLDEST_RDB_VERSION = 6
_EXPIRING_HASHES = tuple(bytes([kind]) for kind in range(22, 26))
_EXPIRING_SETS = (bytes([34]), bytes([35]))
_LAST_KNOWN_TYPE = 35


class Format(NamedTuple):
    """The format of a Redis or Valkey release."""

    rdb_version: int
    """The newest of Redis's versions that it reads."""
    has_valkey_types: bool
    pads_listpacks: bool
    """Elements of a few sizes have two encodings, and a server may crash on the other one."""


def format_of(info: Mapping[str, str]) -> Format | None:
    """Return a server's format. None stands for Shoal, which reads all, or for an unknown server."""
    redis = _release(info.get("redis_version", ""))
    valkey = _release(info.get("valkey_version", ""))
    if "shoal_version" in info or not redis:
        return None
    versions = (version for release, version in _RDB_VERSIONS.items() if redis >= release)
    return Format(
        rdb_version=max(versions, default=_OLDEST_RDB_VERSION),
        has_valkey_types=valkey >= (9,),
        pads_listpacks=redis < (8, 8) and valkey < (9, 1),
    )


def lacks_field_ttls(info: Mapping[str, str]) -> bool:
    """Whether a server is, or emulates, a release in which the fields of a hash cannot expire."""
    redis = _release(info.get("redis_version", ""))
    return bool(redis) and redis < (7, 4) and _release(info.get("valkey_version", "")) < (9,)


def has_field_ttls(payload: bytes) -> bool:
    """Whether a payload is that of a hash whose fields can expire, in Redis's or Valkey's encoding."""
    return payload.startswith(_EXPIRING_HASHES)


def has_member_ttls(payload: bytes) -> bool:
    """Whether a payload is that of a set whose members expire, as in Redis 8.12."""
    return payload.startswith(_EXPIRING_SETS)


def has_unknown_type(payload: bytes) -> bool:
    return payload[:1] > bytes([_LAST_KNOWN_TYPE])


def _release(text: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d{1,9}", text)))

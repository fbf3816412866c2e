"""Recognize an import's copy by the payload that the target dumps for it. No I/O."""

from __future__ import annotations

import json
from hashlib import sha1

from shoal.cli.transfer.formats import has_field_ttls
from shoal.cli.transfer.plain_strings import MAX_BYTES, plain_digests
from shoal.cli.values.fingerprints import payload_digest
from shoal.cli.values.hyperloglogs import MAGIC, without_cached_count

_STRING = b"\x00"
_HYPERLOGLOG = "hll:"
_FIELDS = "fields:"
_MOST_EXPIRIES = 200
"""A hash with more gets an ordinary digest, because each takes room in the journal."""
_GROUP_DIGITS = 16
_START_BYTES = 16
"""A string's first bytes are within so many of its payload, also if it is compressed."""


def may_be_hyperloglog(payload: bytes) -> bool:
    return MAGIC in payload[:_START_BYTES]


def copy_digest(payload: bytes) -> str:
    """Return the digest that the journal keeps for a copy.

    The copy keeps matching it if a client counts a HyperLogLog, or if fields of a hash expire.
    """
    if has_field_ttls(payload) and 0 < len(groups := _digests_by_expiry(payload)) <= _MOST_EXPIRIES:
        return _FIELDS + json.dumps(groups, separators=(",", ":"))
    if may_be_hyperloglog(payload) and (string := _string_in(payload)).startswith(MAGIC):
        return _HYPERLOGLOG + sha1(without_cached_count(string), usedforsecurity=False).hexdigest()
    return payload_digest(payload)


def has_digest(payload: bytes, digest: str, now_ms: int) -> bool:
    """Whether a payload of the target has the value for which the journal has `digest`, at the target's time.

    Plain strings are not read back, so theirs is the source's digest. The target may dump one differently:
    compressed, or as digits in place of an integer.
    """
    if digest.startswith(_FIELDS):
        current = _digests_by_expiry(payload)
        recorded = json.loads(digest.removeprefix(_FIELDS))
        return bool(current) and _unexpired(current, now_ms) == _unexpired(recorded, now_ms)
    if digest.startswith(_HYPERLOGLOG):
        return copy_digest(payload) == digest
    if payload_digest(payload) == digest:
        return True
    string = _string_in(payload) if len(payload) <= 2 * MAX_BYTES else b""
    return 0 < len(string) <= MAX_BYTES and digest in plain_digests(string)


def have_all_fields_expired(digest: str, now_ms: int) -> bool:
    """Whether the copy with this digest was a hash that has since lost all its fields to their TTLs."""
    return digest.startswith(_FIELDS) and not _unexpired(json.loads(digest.removeprefix(_FIELDS)), now_ms)


def _digests_by_expiry(payload: bytes) -> list[tuple[int, str]]:
    from shoal.cli.transfer.conversion import fields_by_expiry  # it loads slowly

    return [
        (expiry_ms, sha1(repr(sorted(fields)).encode(), usedforsecurity=False).hexdigest()[:_GROUP_DIGITS])
        for expiry_ms, fields in sorted(fields_by_expiry(payload).items())
    ]


def _unexpired(groups: list[tuple[int, str]], now_ms: int) -> dict[int, str]:
    return {expiry_ms: digest for expiry_ms, digest in groups if not 0 < expiry_ms <= now_ms}


def _string_in(payload: bytes) -> bytes:
    if not payload.startswith(_STRING):
        return b""
    from shoal.cli.values.module_payloads import read_string  # it loads slowly

    return read_string(payload)

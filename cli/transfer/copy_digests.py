"""Recognize an import's copy by the payload that the target dumps for it. No I/O."""

from __future__ import annotations

from hashlib import sha1

from shoal.cli.transfer.plain_strings import MAX_BYTES, plain_digests
from shoal.cli.values.fingerprints import payload_digest
from shoal.cli.values.hyperloglogs import MAGIC, without_cached_count

_STRING = b"\x00"
_HYPERLOGLOG = "hll:"
_START_BYTES = 16
"""A string's first bytes are within so many of its payload, also if it is compressed."""


def may_be_hyperloglog(payload: bytes) -> bool:
    return MAGIC in payload[:_START_BYTES]


def copy_digest(payload: bytes) -> str:
    """Return the digest that the journal keeps for a copy. Counting a HyperLogLog does not change it."""
    if may_be_hyperloglog(payload) and (string := _string_in(payload)).startswith(MAGIC):
        return _HYPERLOGLOG + sha1(without_cached_count(string), usedforsecurity=False).hexdigest()
    return payload_digest(payload)


def has_digest(payload: bytes, digest: str) -> bool:
    """Whether a payload of the target has the value for which the journal has `digest`.

    Plain strings are not read back, so theirs is the source's digest. The target may dump one differently:
    compressed, or as digits in place of an integer.
    """
    if digest.startswith(_HYPERLOGLOG):
        return copy_digest(payload) == digest
    if payload_digest(payload) == digest:
        return True
    string = _string_in(payload) if len(payload) <= 2 * MAX_BYTES else b""
    return 0 < len(string) <= MAX_BYTES and digest in plain_digests(string)


def _string_in(payload: bytes) -> bytes:
    if not payload.startswith(_STRING):
        return b""
    from shoal.cli.values.module_payloads import read_string  # it loads slowly

    return read_string(payload)

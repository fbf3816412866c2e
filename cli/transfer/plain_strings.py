"""Read short, uncompressed strings out of their DUMP payloads. No I/O.

They are the most common values. SET and GETRANGE handle them on any server, without a conversion, and in a
fraction of the time of RESTORE and DUMP.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress

from shoal.cli.values.fingerprints import FOOTER_BYTES, payload_digest

MAX_BYTES = 1024
_ONE_BYTE_LENGTHS = 64
_TWO_BYTE_FLAG = 0x4000
_INTEGER_HEADERS = {b"\x00\xc0": 1, b"\x00\xc1": 2, b"\x00\xc2": 4}
"""Each with the size of the integer that follows it."""
_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,9}")


def _header(length: int) -> bytes:
    """Return what precedes a string in its payload: the type, which is 0, and the length."""
    return b"\x00" + (
        bytes([length]) if length < _ONE_BYTE_LENGTHS else (_TWO_BYTE_FLAG | length).to_bytes(2)
    )


_HEADERS = {len(_header(length)) + length + FOOTER_BYTES: _header(length) for length in range(MAX_BYTES + 1)}
"""The header of a plain string, by the size of its payload."""


def plain_strings(payloads: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Return the value of each key whose payload is such a string."""
    strings = {}
    for key, payload in payloads.items():
        header = _HEADERS.get(len(payload))
        if header and payload[: len(header)] == header:
            strings[key] = payload[len(header) : -FOOTER_BYTES]
        elif header and payload[:2] in _INTEGER_HEADERS:
            strings[key] = b"%d" % int.from_bytes(payload[2:-FOOTER_BYTES], "little", signed=True)
    return strings


def plain_digests(string: bytes) -> list[str]:
    """Return the `payload_digest` of each payload from which `plain_strings` reads this string."""
    bodies = [_header(len(string)) + string]
    if _INTEGER.fullmatch(string):
        for header, size in _INTEGER_HEADERS.items():
            with suppress(OverflowError):
                bodies.append(header + int(string).to_bytes(size, "little", signed=True))
    return [payload_digest(body + bytes(FOOTER_BYTES)) for body in bodies]

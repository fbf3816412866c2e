"""Read short, uncompressed strings out of their DUMP payloads. No I/O.

They are the most common values. SET and GETRANGE handle them on any server, without a conversion, and in a
fraction of the time of RESTORE and DUMP.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.cli.transfer.fingerprints import FOOTER_BYTES, payload_digest

MAX_BYTES = 1024
_ONE_BYTE_LENGTHS = 64
_TWO_BYTE_FLAG = 0x4000
_INTEGER_HEADERS = (b"\x00\xc0", b"\x00\xc1", b"\x00\xc2")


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


def uncompressed_digest(string: bytes) -> str:
    """Return the `payload_digest` that a short string has on a server that does not compress it."""
    return payload_digest(_header(len(string)) + string + bytes(FOOTER_BYTES))

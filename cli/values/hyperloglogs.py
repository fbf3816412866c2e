"""Compare HyperLogLogs by their registers. No I/O.

A HyperLogLog is a string. Its header caches the count, which PFCOUNT updates, and its registers have a dense
and a sparse encoding.
"""

from __future__ import annotations

MAGIC = b"HYLL"
_DENSE = MAGIC + b"\x00\x00\x00\x00"
_SPARSE = MAGIC + b"\x01\x00\x00\x00"
_HEADER_BYTES = 16
_REGISTERS = 16384
_REGISTER_BITS = 6
_DENSE_BYTES = _REGISTERS * _REGISTER_BITS // 8


def without_cached_count(string: bytes) -> bytes:
    return string[: len(_DENSE)] + string[_HEADER_BYTES:]


def canonical_string(string: bytes) -> bytes:
    """Return a valid HyperLogLog in the dense encoding, with a count of 0. Any other string is unchanged."""
    if string.startswith(_DENSE) and len(string) == _HEADER_BYTES + _DENSE_BYTES:
        registers: bytes | None = string[_HEADER_BYTES:]
    elif string.startswith(_SPARSE):
        registers = _expand(string[_HEADER_BYTES:])
    else:
        return string
    return _DENSE.ljust(_HEADER_BYTES, b"\x00") + registers if registers else string


def _expand(sparse: bytes) -> bytes | None:
    """Convert sparse registers to dense ones. Returns None unless they cover exactly all registers."""
    dense = bytearray(_DENSE_BYTES + 1)
    index = 0
    codes = iter(sparse)
    for code in codes:
        if code & 0x80:  # 1vvvvvxx: a short run of one value
            value, run = (code >> 2 & 0x1F) + 1, (code & 0x03) + 1
        elif code & 0x40:  # 01xxxxxx yyyyyyyy: a long run of zeros
            if (low := next(codes, None)) is None:
                return None
            value, run = 0, ((code & 0x3F) << 8 | low) + 1
        else:  # 00xxxxxx: a short run of zeros
            value, run = 0, code + 1
        if index + run > _REGISTERS:
            return None
        for register in range(index, index + run) if value else ():
            byte, bit = divmod(register * _REGISTER_BITS, 8)
            dense[byte] |= value << bit & 0xFF
            dense[byte + 1] |= value << bit >> 8
        index += run
    return bytes(dense[:_DENSE_BYTES]) if index == _REGISTERS else None

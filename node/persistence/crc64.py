"""The checksum of RDB files and DUMP payloads: CRC-64 with the Jones polynomial, bits reflected.

Source: the parameters Redis uses: polynomial 0xad93d23594c935a9, start 0, input and output reflected, no
final xor; the check value over b"123456789" is 0xe9c6d914c4b8d9ca.

The library takes 0.1 ns per byte. Pure Python takes 80 ns, which would double the cost of migrating a key.
"""

from __future__ import annotations

from anycrc import Model

_calculate = Model("CRC64-REDIS").calc


def crc64(data: bytes | bytearray | memoryview, checksum: int = 0) -> int:
    """Extend `checksum` with `data`."""
    result: int = _calculate(data, checksum)
    return result

"""Builds RDB files from raw bytes."""

from shoal.node.persistence.crc64 import crc64


def sealed(body: bytes, version: int = 10) -> bytes:
    data = (b"REDIS%04d" if version < 80 else b"VALKEY%03d") % version + body + b"\xff"
    return data + crc64(data).to_bytes(8, "little")

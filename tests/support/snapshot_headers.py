"""Edits the header of a snapshot."""

from __future__ import annotations

from pathlib import Path

from shoal.node.persistence.rdb_primitives import encode_string


def add_header_field(snapshot: Path, name: bytes, value: bytes) -> None:
    """Insert an auxiliary field after the version, and turn the checksum off."""
    data = snapshot.read_bytes()
    field = b"\xfa" + encode_string(name) + encode_string(value)
    snapshot.write_bytes(data[:9] + field + data[9:-8] + bytes(8))

"""How snapshots and the AOF list the keys in doubt. See `node/server/cluster/doubt_log.py`.

A key is in doubt if a migration may have left a copy of it on another shard.
"""

from __future__ import annotations

from collections.abc import Mapping

FIELD = b"shoal-in-doubt"
"""The auxiliary RDB field. It has the text of `format_keys`."""

Doubts = Mapping[bytes, frozenset[str]]
"""For each key, the IDs of the shards that may have an old copy of it."""
CONDITIONAL: frozenset[str] = frozenset()
"""The doubt about a key that was being sent in a crash. No shard's copy of it is known to be old."""


def format_keys(author: str, doubts: Doubts) -> bytes:
    """Join the ID of the writing node and the keys with commas: `author,hexkey:shard:shard,...`."""
    entries = [":".join([key.hex(), *sorted(shards)]) for key, shards in doubts.items()]
    return ",".join([author, *entries]).encode()


def parse_keys(text: bytes) -> tuple[str, Doubts]:
    """The reverse of `format_keys`. Raises ValueError if the text is malformed."""
    author, *entries = text.decode("ascii").split(",")
    doubts = {}
    for entry in entries:
        key, *shards = entry.split(":")
        doubts[bytes.fromhex(key)] = frozenset(shards)
    return author, doubts

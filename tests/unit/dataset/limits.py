"""Limits low enough for small examples to cross them, and a reproducible hash function."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any

import pytest

from shoal.node.dataset import snapshot
from shoal.node.dataset.storage import key_cursor
from shoal.node.dataset.structures import extendible_hashing, table
from shoal.node.dataset.types import hash_shapes, pure_hashes
from shoal.node.implementation import IS_COMPILED

pure_only = pytest.mark.skipif(IS_COMPILED, reason="examines the layout of the pure implementation")

IN_ONE_DICT = 16
IN_BUCKET = 8


class Hashing(dict[bytes, int]):
    """The hash of each key, computed on first use. It replaces `hash` in wide tables.

    Python's hashes differ between processes, so a failing example could not be reproduced.
    """

    _secret = b""

    def use_secret(self, secret: bytes) -> None:
        self._secret = secret
        self.clear()

    def __missing__(self, key: bytes) -> int:
        digest = blake2b(key, digest_size=8, key=self._secret).digest()
        self[key] = int.from_bytes(digest, "little", signed=True)
        return self[key]


HASHING = Hashing()


@contextmanager
def low_limits() -> Iterator[None]:
    """Make tables wide at 17 keys and values large at 13 elements, and shrink the shape caches."""
    limits: dict[Any, dict[str, int]] = {
        key_cursor: {"MAX_BATCH_KEYS": 3},
        table: {
            "MAX_DICT_SIZE": IN_ONE_DICT,
            "MAX_BUCKET_SIZE": IN_BUCKET,
            "JOIN_THRESHOLD": IN_BUCKET // 4,
        },
        extendible_hashing: {"MAX_BUCKET_SIZE": IN_BUCKET, "JOIN_THRESHOLD": IN_BUCKET // 4},
        pure_hashes: {"MAX_PACKED_BYTES": 64},
        hash_shapes: {"MAX_FIELDS": 6, "MAX_SHAPES": 20, "MAX_SEEN": 40},
        snapshot: {"LARGE_VALUE_ELEMENTS": 12},
    }
    with pytest.MonkeyPatch.context() as patch:
        for module, values in limits.items():
            for name, value in values.items():
                patch.setattr(module, name, value)
        for module in (table, extendible_hashing):
            patch.setattr(module, "hash", HASHING.__getitem__, raising=False)
        patch.setattr(hash_shapes, "_shapes", {(): hash_shapes.NO_FIELDS})
        patch.setattr(hash_shapes, "_seen", set())
        yield

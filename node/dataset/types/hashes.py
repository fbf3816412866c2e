"""Selects the implementation of hashes. `pure_hashes.py` documents their methods."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.implementation import IS_COMPILED

__all__ = ["HASH_CLASSES", "ExpiringHash", "HashValue", "hash_of", "new_hash"]

HASH_CLASSES: tuple[type[HashValue], ...]
"""Every class that a hash can have. A new hash has the first."""

if IS_COMPILED:
    from shoal.node.dataset.native.table_values import ExpiringHash, HashValue

    HASH_CLASSES = (HashValue, ExpiringHash)
else:
    from shoal.node.dataset.types.pure_hashes import (
        ExpiringHash,
        HashValue,
        PackedHash,
        WideExpiringHash,
        WideHash,
    )

    HASH_CLASSES = (PackedHash, HashValue, ExpiringHash, WideHash, WideExpiringHash)


def new_hash() -> HashValue:
    return HASH_CLASSES[0]()


def hash_of(words: Sequence[bytes]) -> HashValue:
    """Build a hash from alternating fields and values. The last value of a repeated field wins."""
    result = new_hash()
    result.put_pairs(words)
    return result

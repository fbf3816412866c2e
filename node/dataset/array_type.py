"""Registers the array type. The first array command or saved array imports this module."""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING

from shoal.node.dataset.algorithms.digests import chain, chain_all
from shoal.node.dataset.newer_keys import NewerKeys
from shoal.node.dataset.types.value_type import ValueType, register
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.arrays import MAX_INDEX, SLICE_SIZE, ArrayValue, Run
else:
    from shoal.node.dataset.types.arrays import MAX_INDEX, SLICE_SIZE, ArrayValue, Run

__all__ = ["MAX_INDEX", "SLICE_SIZE", "ArrayValue", "Run"]

_MAX_DIGESTED_HOLES = 64


class _ArrayKeys(NewerKeys):
    """Lists the keys that hold arrays, so that a snapshot knows that it needs the format of Redis 8.8."""

    types = (ArrayValue,)
    ignored_events = ("arset", "armset", "arinsert", "arring", "arseek", "ardel", "ardelrange")


def _digest(digest: int, value: ArrayValue) -> int:
    """Mix an array into a digest. A long gap counts by its length.

    Redis mixes in every hole, which may take for ever.
    """
    expected = 0
    for index, text in value.items():
        holes = index - expected
        expected = index + 1
        gap = repeat(b"(null)", holes) if holes <= _MAX_DIGESTED_HOLES else [b"(%d nulls)" % holes]
        digest = chain(chain_all(digest, gap), text)
    return digest


ARRAY: ValueType[ArrayValue] = ValueType(
    name=b"array",
    number=7,
    copy=ArrayValue.copied,
    effort=len,
    memory_bytes=ArrayValue.memory_bytes,
    encoding=lambda value, limits: b"sliced-array",
    digest=_digest,
    check=ArrayValue.check,
    allocations=lambda value, limits: len(value),
    pieces=lambda value: list(value.slices),
    stored=_ArrayKeys.note,
    needs_redis_8_8=lambda value: True,
)
register(ARRAY, ArrayValue)

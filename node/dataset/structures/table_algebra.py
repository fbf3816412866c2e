"""Intersects two tables without a lookup per key.

Wide tables place keys by hash prefix. So the keys of one bucket can only be in the few buckets of the other
table with the same prefix, and C code intersects those directly.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any

from shoal.node.dataset.structures.extendible_hashing import Bucket, Directory
from shoal.node.dataset.structures.table import Table, WideTable

MAX_SIZE_RATIO = 8
"""Beyond this size ratio, lookups in the larger table are faster than visiting all its buckets."""


def common_keys(few: Table[Any], many: Table[Any]) -> Iterator[bytes]:
    """The keys of `few` that `many` holds as well, in no order. Neither may change meanwhile."""
    if isinstance(few, WideTable) and isinstance(many, WideTable) and len(many) < MAX_SIZE_RATIO * len(few):
        return chain.from_iterable(_common_by_bucket(few.directory, many.directory))
    return few.keys_also_in(many)


def _common_by_bucket(few: Directory[Any], many: Directory[Any]) -> Iterator[set[bytes]]:
    for bucket in few.buckets:
        keys = bucket.keys()
        for other in _overlapping(bucket, many):
            yield keys & other.keys()


def _overlapping(bucket: Bucket[Any], directory: Directory[Any]) -> Iterator[Bucket[Any]]:
    """Yield the buckets of `directory` whose prefix overlaps that of another directory's bucket."""
    deeper = directory.depth - bucket.depth
    if deeper <= 0:
        yield directory[bucket.prefix >> -deeper]
        return
    place = bucket.prefix << deeper
    end = (bucket.prefix + 1) << deeper
    while place < end:
        other = directory[place]
        yield other
        place += 1 << directory.depth - other.depth

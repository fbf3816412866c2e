"""What two tables have in common, found without a question for each key.

Two wide tables put a key where the leading bits of its hash say. So what one bucket of the first holds, the
second can only hold in the few buckets that begin with the same bits, and C code compares those at once.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any

from shoal.node.dataset.structures.extendible_hashing import Bucket, Directory
from shoal.node.dataset.structures.table import Table, WideTable

MOST_TIMES_LARGER = 8
"""To ask a table that is larger than this for each key is quicker than to walk over all of its buckets."""


def common_keys(few: Table[Any], many: Table[Any]) -> Iterator[bytes]:
    """The keys of `few` that `many` holds as well, in no order. Neither may change meanwhile."""
    if (
        isinstance(few, WideTable)
        and isinstance(many, WideTable)
        and len(many) < MOST_TIMES_LARGER * len(few)
    ):
        return chain.from_iterable(_common_by_bucket(few.directory, many.directory))
    return filter(many.__contains__, few)


def _common_by_bucket(few: Directory[Any], many: Directory[Any]) -> Iterator[set[bytes]]:
    for bucket in few.buckets:
        keys = bucket.keys()
        for other in _beside(bucket, many):
            yield keys & other.keys()


def _beside(bucket: Bucket[Any], directory: Directory[Any]) -> Iterator[Bucket[Any]]:
    """The buckets of a directory that may hold a key of this bucket, which is another's."""
    deeper = directory.depth - bucket.depth
    if deeper <= 0:
        yield directory[bucket.beginning >> -deeper]
        return
    place, end = bucket.beginning << deeper, (bucket.beginning + 1) << deeper
    while place < end:
        other = directory[place]
        yield other
        place += 1 << directory.depth - other.depth

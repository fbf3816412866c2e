"""Which values count for `lazyfreed_objects` in INFO when UNLINK deletes them.

Redis leaves a value of many allocations to a background thread and counts it when it is freed. Shoal counts
the same values, although it frees only far larger ones in steps (`storage/discarded_values.py`).
"""

from __future__ import annotations

from shoal.node.dataset.types.compact_encodings import EncodingLimits, estimate_list_nodes
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import Value, effort_of, encoding_of

FEW_ALLOCATIONS = 64


def counts_as_lazy(value: Value, limits: EncodingLimits) -> bool:
    """Whether Redis would keep the value in more than a few allocations."""
    if isinstance(value, Stream):
        of_groups = sum(1 + len(group.pending) for group in value.groups.values())
        return value.radix_nodes + of_groups > FEW_ALLOCATIONS
    if effort_of(value) <= FEW_ALLOCATIONS:
        return False
    if isinstance(value, ListValue):
        return estimate_list_nodes(value, limits) > FEW_ALLOCATIONS
    return encoding_of(value, limits) in (b"hashtable", b"skiplist")

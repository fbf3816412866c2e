"""Which values count for `lazyfreed_objects` in INFO when UNLINK deletes them.

Redis leaves a value of many allocations to a background thread and counts it when it is freed. Shoal counts
the same values, although it frees only far larger ones in steps (`storage/discarded_values.py`).
"""

from __future__ import annotations

from shoal.node.dataset.types.compact_encodings import FEW_ALLOCATIONS, EncodingLimits
from shoal.node.dataset.types.values import Value, type_of


def counts_as_lazy(value: Value, limits: EncodingLimits) -> bool:
    """Whether Redis would keep the value in more than a few allocations."""
    value_type = type_of(value)
    if value_type.allocations is not None:
        return value_type.allocations(value, limits) > FEW_ALLOCATIONS
    is_large = value_type.effort(value) > FEW_ALLOCATIONS
    return is_large and not value_type.encoding(value, limits).startswith((b"listpack", b"intset"))

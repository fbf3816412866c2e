"""The memory of a value, in constant time.

A container counts its bytes as it changes. The count follows from the contents and from average overheads,
so it is the same on every platform. A sample would not do: one large element among many small ones can hold
nearly all of the memory.
"""

from __future__ import annotations

from sys import getsizeof

from shoal.node.dataset.structures.allocation import allocated
from shoal.node.dataset.types.value_type import VALUE_TYPES
from shoal.node.dataset.types.values import Value


def value_bytes(value: Value) -> int:
    if type(value) is bytes:  # inlined, because the pure store calls this for every SET
        return allocated(getsizeof(value))
    return VALUE_TYPES[type(value)].memory_bytes(value)

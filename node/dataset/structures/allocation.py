"""What CPython's allocator takes for an object. `native/allocation.pxd` is the compiled counterpart."""

from __future__ import annotations

from sys import getsizeof

STEP_BYTES = 16
LARGEST_POOLED_BYTES = 512
HEADER_BYTES = 8
"""CPython pools small objects. Larger ones come from the C library, which adds a header."""

POINTER_BYTES = 8
STRING_BYTES = getsizeof(b"") + STEP_BYTES // 2
"""What a byte string takes besides its content, on average."""

DICT_ITEM_BYTES = 36
"""What an item takes in a dict, on average between two resizes."""


def allocated(size: int) -> int:
    """Return the memory that an allocation of this size takes."""
    header = HEADER_BYTES if size > LARGEST_POOLED_BYTES else 0
    return size + header + STEP_BYTES - 1 & -STEP_BYTES  # rounded up to a multiple of the step

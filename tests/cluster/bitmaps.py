"""Slot bitmaps for test packets, built independently of the product's slot sets."""

from collections.abc import Iterable
from functools import cache

from shoal.cluster.slots import SLOT_BITMAP_BYTES


def slots_to_bitmap(slots: Iterable[int]) -> bytes:
    """Slot n is bit n & 7 of byte n >> 3."""
    bitmap = bytearray(SLOT_BITMAP_BYTES)
    for slot in slots:
        bitmap[slot >> 3] |= 1 << (slot & 7)
    return bytes(bitmap)


@cache
def ranges_to_bitmap(ranges: tuple[tuple[int, int], ...]) -> bytes:
    return slots_to_bitmap(slot for first, last in ranges for slot in range(first, last + 1))

"""Sets of slots as integers: bit n stands for slot n.

That makes union, difference and counting single operations, and the integer's little-endian bytes are exactly
the bitmap the bus carries.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache

from shoal.cluster.slots import SLOT_BITMAP_BYTES, SLOT_COUNT, bitmap_to_slots

NO_SLOTS = bytes(SLOT_BITMAP_BYTES)
"""The bitmap of the empty set."""
ALL_SLOTS = (1 << SLOT_COUNT) - 1

CACHED_SETS = 64
"""Each save of nodes.conf formats all nodes' slots, but only one or two sets change between saves."""

FEW_SLOTS = 16
"""Up to this many slots or ranges, finding each one is faster than scanning the whole set."""

_find_runs = re.compile("1+").finditer


def bits_of(slots: Iterable[int]) -> int:
    """Slots as a slot set."""
    bits = 0
    for slot in slots:
        bits |= 1 << slot
    return bits


def without(bits: int, removed: int) -> int:
    """`bits & ~removed`, but faster, because it avoids a negative number."""
    return bits ^ (bits & removed) if removed else bits


def slots_of(bits: int) -> Iterator[int]:
    """The slots of a slot set, ascending."""
    highest: list[int] = []
    while bits and len(highest) < FEW_SLOTS:
        highest.append(bits.bit_length() - 1)
        bits ^= 1 << highest[-1]
    if bits:
        yield from bitmap_to_slots(bits_to_bitmap(bits))
    yield from reversed(highest)


@lru_cache(CACHED_SETS)
def ranges_of(bits: int) -> tuple[tuple[int, int], ...]:
    """A slot set as ascending inclusive ranges."""
    highest: list[tuple[int, int]] = []
    while bits and len(highest) < FEW_SLOTS:
        end = bits.bit_length()
        first = (bits ^ ((1 << end) - 1)).bit_length()
        highest.append((first, end - 1))
        bits &= (1 << first) - 1
    lower = [(run.start(), run.end() - 1) for run in _find_runs(f"{bits:b}"[::-1])] if bits else ()
    return (*lower, *reversed(highest))


def bits_to_bitmap(bits: int) -> bytes:
    """A slot set as the 2,048-byte bitmap of the bus."""
    return bits.to_bytes(SLOT_BITMAP_BYTES, "little")


def bitmap_to_bits(bitmap: bytes) -> int:
    """The 2,048-byte bitmap of the bus as a slot set."""
    return int.from_bytes(bitmap, "little")


def ranges_to_bits(ranges: Iterable[tuple[int, int]]) -> int:
    """Inclusive slot ranges as a slot set."""
    bits = 0
    for first, last in ranges:
        bits |= ((1 << (last - first + 1)) - 1) << first
    return bits

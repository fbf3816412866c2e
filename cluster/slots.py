"""The mapping from keys to the 16,384 hash slots.

A key's slot is its CRC16 (XMODEM: polynomial 0x1021, initial value 0) modulo 16,384. If the key has a hash
tag, at least one byte between the first `{` and the next `}`, only the tag is hashed. This lets related keys
share a slot.

Source: Redis Cluster specification, "Key distribution model".
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Iterable, Iterator

SLOT_COUNT = 16384
SLOT_BITMAP_BYTES = SLOT_COUNT // 8

BRACE = ord("{")
"""`BRACE in key` is ten times faster than `b"{" in key`, which first tries to convert to an integer."""


def key_slot(key: bytes) -> int:
    """The hash slot of a key, 0 to 16383, computed from its hash tag if it has one."""
    if BRACE in key:
        opening = key.find(BRACE)
        closing = key.find(b"}", opening + 1)
        if closing > opening + 1:
            key = key[opening + 1 : closing]
    return crc_hqx(key, 0) & 16383


def home_slot(database: int) -> int:
    """The slot whose owner has all keys of an unsharded database: its number with the 14 bits reversed.

    So the first databases lie far apart, and spread over shards that own ranges.
    """
    return int(f"{database % SLOT_COUNT:014b}"[::-1], 2)


def bitmap_to_slots(bitmap: bytes) -> Iterator[int]:
    """The slots of a 2,048-byte bitmap, ascending."""
    for index, byte in enumerate(bitmap):
        if byte == 0xFF:
            yield from range(8 * index, 8 * index + 8)
        elif byte:
            base = index << 3
            for bit in range(8):
                if byte & (1 << bit):
                    yield base + bit


def slot_ranges(slots: Iterable[int]) -> list[tuple[int, int]]:
    """Ascending slots folded into inclusive ranges: 1 2 3 7 -> [(1, 3), (7, 7)]."""
    ranges: list[tuple[int, int]] = []
    for slot in slots:
        if ranges and ranges[-1][1] == slot - 1:
            ranges[-1] = (ranges[-1][0], slot)
        else:
            ranges.append((slot, slot))
    return ranges

"""Batch sizes: how many slots to open together, and how many keys to send per MIGRATE. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

_GROUP_SLOTS = 128
_GROUP_KEYS = 1000


class BatchSize:
    """An adaptive number of keys per batch.

    A node serves no other client while it sends a batch, so batches must be quick, but key sizes vary by a
    factor of millions. The size therefore doubles after a quick batch and halves after a slow one.
    """

    LARGEST = 1024
    QUICK_SECONDS = 0.010
    SLOW_SECONDS = 0.040

    def __init__(self, fixed: int | None) -> None:
        self._fixed = fixed is not None
        self.keys = fixed if fixed is not None else 64

    def adapt(self, keys: int, seconds: float) -> None:
        """Adapt to a batch that sent `keys` keys in `seconds`."""
        if self._fixed:
            return
        if seconds > self.SLOW_SECONDS:
            self.keys = max(self.keys // 2, 1)
        elif seconds < self.QUICK_SECONDS and keys >= self.keys:
            self.keys = min(2 * self.keys, self.LARGEST)


def group_slots(
    slots: Sequence[int], counts: Sequence[int], max_slots: int = _GROUP_SLOTS, max_keys: int = _GROUP_KEYS
) -> Iterator[list[int]]:
    """Group the slots to open together: many small ones, or a single large one.

    Multi-key commands on an open slot may get TRYAGAIN, so no slot should stay open for long.
    """
    group: list[int] = []
    keys = 0
    for slot, count in zip(slots, counts, strict=True):
        if group and (len(group) >= max_slots or keys + count > max_keys):
            yield group
            group = []
            keys = 0
        group.append(slot)
        keys += count
    if group:
        yield group


def split_by_size(
    groups: Iterable[list[int]], sizes: Mapping[int, int], max_bytes: int
) -> Iterator[list[int]]:
    """Split groups so that each has at most `max_bytes`, or a single slot. With 0, they stay whole."""
    for group in groups:
        if max_bytes:
            yield from group_slots(group, [sizes[slot] for slot in group], len(group), max_bytes)
        else:
            yield group


def take_keys(waiting: dict[int, list[bytes]], budget: int) -> Iterator[tuple[int, list[bytes]]]:
    """Up to `budget` keys, slot by slot (one MIGRATE takes keys of one slot only)."""
    for slot, keys in waiting.items():
        if budget <= 0:
            return
        yield slot, keys[:budget]
        budget -= len(keys[:budget])

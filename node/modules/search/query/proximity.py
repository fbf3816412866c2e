"""Decides whether words stand close enough together, for SLOP and INORDER."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence


def are_close(positions: Sequence[list[int]], slop: float, in_order: bool, check: Callable[[], None]) -> bool:
    """Whether one position can be taken from each sorted list, with at most `slop` other words among them."""
    if not all(positions):
        return False
    widest = slop + len(positions) - 1
    starts = positions[0] if in_order else sorted({start for each in positions for start in each})
    for start in starts:
        check()
        end = start
        for number, each in enumerate(positions):
            index = bisect_left(each, end + (number > 0) if in_order else start)
            if index == len(each):
                return False
            end = max(end, each[index])
        if end - start <= widest:
            return True
    return False

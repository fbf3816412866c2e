# cython: annotation_typing=False
"""Scores and ranks a few matches. A call of numpy costs as much as a compiled loop over hundreds of them.

The results have the same bits as those of numpy, which takes over beyond `FEW` of `index/loops.py`.
"""

from __future__ import annotations

from array import array
from typing import Any

from numpy import ascontiguousarray, bool_, empty, float64, int64, zeros

from shoal.node.modules.search import array_casts

_FREQUENCY = 0xFFFF
_NO_IDS = empty(0, int64)


def ids_in(lists: list[array[int]], shift: int, field_bits: int) -> Any:
    """Return the distinct ids of sorted entries, in order. Unless `field_bits` is 0, one must be set."""
    ids: Any = _NO_IDS
    count = 0
    for entries in lists:
        earlier, ids = ids, empty(count + len(entries), int64)
        earlier_at, id_at = array_casts.integers(earlier), array_casts.integers(ids)
        entry_at, at, end, count = array_casts.integers(entries), 0, count, 0
        for position in range(len(entries)):
            if field_bits and not entry_at[position] & field_bits:
                continue
            id_ = entry_at[position] >> shift
            while at < end and earlier_at[at] <= id_:
                id_at[count] = earlier_at[at]
                count += 1 if earlier_at[at] < id_ else 0
                at += 1
            id_at[count] = id_
            count += 1
        for position in range(at, end):
            id_at[count] = earlier_at[position]
            count += 1
    return ids[:count]


class Tally:
    """Which of some documents have any of some terms, and the sums of their scores by BM25.

    A document's length counts `per_length` times. Without `lengths`, there are no scores.
    """

    def __init__(self, ids: Any, lengths: Any, per_length: float, base: float) -> None:
        self._ids: Any = ascontiguousarray(ids, int64)
        self._lengths, self._per_length, self._base = lengths, per_length, base
        self.mask: Any = zeros(len(ids), bool_)
        self.scores: Any = 0.0 if lengths is None else zeros(len(ids), float64)

    def add(self, entries: array[int], shift: int, field_bits: int, weight: float) -> None:
        id_at, entry_at = array_casts.integers(self._ids), array_casts.integers(entries)
        is_found, size, at, capacity = array_casts.flags(self.mask), len(entries), 0, 0
        if self._lengths is not None:
            score_at, length_of = array_casts.doubles(self.scores), array_casts.doubles(self._lengths)
            capacity = len(self._lengths)
        for position in range(len(self._ids) if size else 0):
            id_ = id_at[position]
            if at == size or entry_at[at] >> shift != id_:
                at = _last_below(entry_at, size, id_ + 1 << shift)
            entry = entry_at[at]
            at += 1
            if entry >> shift == id_ and (not field_bits or entry & field_bits):
                is_found[position] = 1
                if 0 <= id_ < capacity:
                    frequency = entry & _FREQUENCY if shift else 1
                    divisor = length_of[id_] * self._per_length + (frequency + self._base)
                    score_at[position] += frequency * weight / divisor


def _last_below(entry_at: array[int], size: int, bound: int) -> int:
    """Return the position of the last entry below the bound, or else 0."""
    at = 0
    while size > 1:
        half = size >> 1
        at = at + half if entry_at[at + half] < bound else at
        size -= half
    return at


def lowest(numbers: Any, serials: Any, count: int) -> Any:
    """Return the positions of the `count` lowest numbers, in order. NaN is last, and serials break ties."""
    numbers, serials = ascontiguousarray(numbers, float64), ascontiguousarray(serials, int64)
    number_at, serial_at = array_casts.doubles(numbers), array_casts.integers(serials)
    size = min(len(numbers), len(serials))
    best: Any = empty(min(count, size), int64)
    best_at = array_casts.integers(best)
    # For "newest first", each match would displace all before it. So begin at the better end.
    is_reversed = size > 0 and _is_before(number_at, serial_at, size - 1, 0)
    for seen in range(size):
        position, place = size - 1 - seen if is_reversed else seen, min(seen, count)
        while place and _is_before(number_at, serial_at, position, best_at[place - 1]):
            if place < count:
                best_at[place] = best_at[place - 1]
            place -= 1
        if place < count:
            best_at[place] = position
    return best


def _is_before(number_at: array[float], serial_at: array[int], one: int, other: int) -> bool:
    number, rival = number_at[one], number_at[other]
    if number > rival:
        return False
    if number == rival or (number != number and rival != rival):
        return serial_at[one] < serial_at[other]
    return number == number

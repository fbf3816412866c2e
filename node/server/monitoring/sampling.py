"""Picks random commands from a stream, and finds its heaviest items in bounded memory."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from math import log1p
from random import Random
from typing import TypeVar

T = TypeVar("T")

THINNING = 4


class Sampler:
    """Picks each command with probability 1 / `ratio`.

    After every `budget` samples, the probability falls by a factor of THINNING, and the weight of a sample
    rises by the same factor. So weighted sums stay unbiased, and the cost hardly grows with the load.

    The gaps between samples are random. With a fixed gap, a repeating pipeline could hide one of its keys.
    """

    def __init__(self, rng: Random, ratio: float = 1, budget: int = sys.maxsize) -> None:
        self._rng = rng
        self._ratio = ratio
        self._budget = budget
        self.restart()

    def restart(self) -> None:
        """Return to the full probability."""
        self._taken = 0
        self._weight = 1
        self.gap = self._draw_gap()
        """How many commands to skip before the next sample. The caller subtracts those that it sees."""

    def take(self) -> tuple[int, int]:
        """Count a sample. Returns its weight and the gap that follows it."""
        weight = self._weight
        self._taken += 1
        if not self._taken % self._budget:
            self._weight *= THINNING
        return weight, self._draw_gap()

    def pick(self, latest: Sequence[T]) -> Iterator[tuple[T, int]]:
        """Yield the samples, with their weights, among the commands that have made `gap` negative."""
        while self.gap < 0:
            sample = latest[self.gap]
            weight, gap = self.take()
            self.gap += 1 + gap
            yield sample, weight

    def _draw_gap(self) -> int:
        """Draw how many commands to skip, from the geometric distribution for the present probability."""
        ratio = self._ratio * self._weight
        return int(log1p(-self._rng.random()) / log1p(-1 / ratio)) if ratio > 1 else 0


def keep_heaviest(counts: Counter[T], capacity: int) -> Counter[T]:
    """Shrink counts to `capacity` items once there are twice as many (the Misra-Gries summary).

    The items that stay lose as much as the heaviest one that goes, so a new item can catch up with them.
    However often this happens, a count is too low by at most the total divided by `capacity`.
    """
    if len(counts) < 2 * capacity:
        return counts
    loss = sorted(counts.values())[-capacity - 1]
    return Counter({item: count - loss for item, count in counts.items() if count > loss})

"""Keeps a transfer at a number of bytes per second."""

from __future__ import annotations


class Pace:
    """The schedule of a transfer. Times are in seconds, on any steady clock.

    A sender that falls behind may catch up on `slack` seconds, so that its own work does not lower the rate.
    """

    def __init__(self, rate: float, now: float, *, slack: float) -> None:
        self.rate = rate
        self._slack = slack
        self._due = now

    def spend(self, size: float, now: float) -> None:
        """Account for `size` bytes."""
        self._due = max(self._due, now - self._slack) + size / self.rate

    def delay(self, now: float) -> float:
        """Return how long to wait until the bytes so far are within the rate."""
        return max(self._due - now, 0)

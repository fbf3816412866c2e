"""Returns freed memory to the operating system after most clients have left.

The C library keeps what they used, so one burst of slow readers would enlarge the process for good.
"""

from __future__ import annotations

import ctypes
from time import perf_counter

CROWD = 200
"""Trimming waits until the peak is at least this many clients above twice their present number."""
MAX_SHARE_OF_TIME = 0.001
"""Trimming blocks the node and takes longer on a large heap, so clients must not cause it often."""


def trim_heap() -> None:
    """Ask the C library to return its free pages. Only glibc offers this."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


class Trimmer:
    """Watches the number of clients, and trims the heap after most have left."""

    def __init__(self) -> None:
        self._peak = 0
        """The most clients since the last trim."""
        self._last = 0
        """The number of clients at the previous tick."""
        self._not_before = 0.0
        """The `perf_counter` time from which the next trim is allowed."""

    def tick(self, count: int) -> None:
        """Trim if the count has stopped falling, far below its peak."""
        is_falling = count < self._last
        self._last = count
        self._peak = max(self._peak, count)
        if is_falling or self._peak < 2 * count + CROWD or (began := perf_counter()) < self._not_before:
            return
        trim_heap()
        self._peak = count
        self._not_before = began + (perf_counter() - began) / MAX_SHARE_OF_TIME

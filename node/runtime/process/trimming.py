"""Returns freed memory to the operating system after a crowd of clients has left.

The C library keeps what their buffers used, so one burst of slow readers would enlarge the process for good.
"""

from __future__ import annotations

import ctypes
from time import perf_counter

CROWD = 200
MAX_SHARE_OF_TIME = 0.001
"""Trimming blocks the node and takes longer on a large heap, so clients must not cause it often."""


def trim_heap() -> None:
    """Ask the C library to return its free pages. Only glibc offers this."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


class Trimmer:
    def __init__(self) -> None:
        self._peak = self._last = 0
        self._not_before = 0.0

    def tick(self, clients: int) -> None:
        """Trim if the number of clients has stopped falling, far below its peak."""
        is_falling, self._last, self._peak = clients < self._last, clients, max(self._peak, clients)
        if is_falling or self._peak < 2 * clients + CROWD or (began := perf_counter()) < self._not_before:
            return
        trim_heap()
        self._peak = clients
        self._not_before = began + (perf_counter() - began) / MAX_SHARE_OF_TIME

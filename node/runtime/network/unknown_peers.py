"""Limits on what peers can use before they have identified themselves: descriptors and lines in the log."""

from __future__ import annotations

import math
import resource
import socket
from collections import OrderedDict
from collections.abc import Callable

import trio

SHARE_OF_DESCRIPTORS = 0.25
LOG_INTERVAL_SECONDS = 10


class UnknownPeers:
    """The connections on one port whose peers are not known yet, each as the function that closes it.

    A real peer identifies itself at once. So at the limit the oldest connection is closed. Refusing the
    newest would let idle connections lock everyone out.
    """

    def __init__(self, limit: int) -> None:
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if descriptors != resource.RLIM_INFINITY:
            limit = min(limit, int(descriptors * SHARE_OF_DESCRIPTORS))
        self._limit = limit
        self._closers: OrderedDict[Callable[[], None], None] = OrderedDict()

    def add(self, close: Callable[[], None]) -> None:
        """Track a new connection. At the limit, close the oldest first."""
        if len(self._closers) >= self._limit:
            self.close_oldest()
        self._closers[close] = None

    def close_oldest(self) -> None:
        if self._closers:
            close, _ = self._closers.popitem(last=False)
            close()

    def discard(self, close: Callable[[], None]) -> None:
        self._closers.pop(close, None)


class RefusalLog:
    """Logs why connections fail, but rarely enough that a stranger cannot fill the disk."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._quiet_until = -math.inf
        self._skipped = 0

    def report(self, text: str) -> None:
        """Log `text`, or only count it if the last line is less than LOG_INTERVAL_SECONDS old."""
        now = trio.current_time()
        if now < self._quiet_until:
            self._skipped += 1
            return
        self._warn(f"{text} ({self._skipped} earlier failures were not logged)" if self._skipped else text)
        self._quiet_until = now + LOG_INTERVAL_SECONDS
        self._skipped = 0


def peer_ip(sock: socket.socket) -> str:
    try:
        return str(sock.getpeername()[0])
    except OSError:
        return "?"

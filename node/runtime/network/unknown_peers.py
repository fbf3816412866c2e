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
    """The cancel scopes of the connections on one port whose peers are not known yet.

    A real peer identifies itself at once. So at the limit the oldest connection is closed. Refusing the
    newest would let idle connections lock everyone out.
    """

    def __init__(self, limit: int) -> None:
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if descriptors != resource.RLIM_INFINITY:
            limit = min(limit, int(descriptors * SHARE_OF_DESCRIPTORS))
        self._limit = limit
        self._scopes: OrderedDict[trio.CancelScope, None] = OrderedDict()

    def add(self, scope: trio.CancelScope) -> None:
        if len(self._scopes) >= self._limit:
            self.close_oldest()
        self._scopes[scope] = None

    def close_oldest(self) -> None:
        if self._scopes:
            oldest, _ = self._scopes.popitem(last=False)
            oldest.cancel()

    def discard(self, scope: trio.CancelScope) -> None:
        self._scopes.pop(scope, None)


class RefusalLog:
    """Logs why connections fail, but rarely enough that a stranger cannot fill the disk."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._quiet_until = -math.inf
        self._skipped = 0

    def report(self, text: str) -> None:
        now = trio.current_time()
        if now < self._quiet_until:
            self._skipped += 1
            return
        self._warn(f"{text} ({self._skipped} earlier failures were not logged)" if self._skipped else text)
        self._quiet_until, self._skipped = now + LOG_INTERVAL_SECONDS, 0


def peer_ip(sock: socket.socket) -> str:
    try:
        return str(sock.getpeername()[0])
    except OSError:
        return "?"

"""Looks up host names so that a name server that hangs delays only the connections that need it."""

from __future__ import annotations

import math
import socket
from collections.abc import Hashable
from dataclasses import field
from typing import Any

import trio

from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class _Lookup:
    done: trio.Event = field(default_factory=trio.Event)
    addresses: list[Any] = field(default_factory=list)
    error: OSError | None = None


class Resolver(trio.abc.HostnameResolver):
    """Replaces trio's resolver, which shares a limit of 40 threads with the node's calls of fsync.

    A lookup cannot be cancelled, and links are retried all the time, so they would use up that limit. Here
    lookups do not count towards it, and a retry waits for the lookup that is already running. Results are
    not cached: a node that restarts often keeps its name and changes its address.
    """

    def __init__(self) -> None:
        self._running: dict[Hashable, _Lookup] = {}
        self._threads = trio.CapacityLimiter(math.inf)

    async def getaddrinfo(
        self,
        host: bytes | None,
        port: bytes | str | int | None,
        family: int = 0,
        type: int = 0,
        proto: int = 0,
        flags: int = 0,
    ) -> list[Any]:
        """Look up a host, or wait for the result of the same query if that is already running."""
        query = (host, port, family, type, proto, flags)
        lookup = self._running.get(query)
        if lookup is None:
            lookup = self._running[query] = _Lookup()
            trio.lowlevel.spawn_system_task(self._look_up, query, lookup)
        await lookup.done.wait()
        if lookup.error is not None:
            raise lookup.error
        return list(lookup.addresses)

    async def _look_up(self, query: tuple[Any, ...], lookup: _Lookup) -> None:
        """Run one query in a thread, store its addresses or error in `lookup`, and wake the waiters."""
        try:
            lookup.addresses = await trio.to_thread.run_sync(
                socket.getaddrinfo, *query, abandon_on_cancel=True, limiter=self._threads
            )
        except OSError as error:
            lookup.error = error
        except RuntimeError as error:  # the system has no thread left
            lookup.error = OSError(str(error))
        del self._running[query]
        lookup.done.set()

    async def getnameinfo(
        self, sockaddr: tuple[str, int] | tuple[str, int, int, int], flags: int
    ) -> tuple[str, str]:
        return await trio.to_thread.run_sync(
            socket.getnameinfo, sockaddr, flags, abandon_on_cancel=True, limiter=self._threads
        )

"""What the reactor uses in place of epoll on macOS and BSD: kqueue, behind the same five methods."""

from __future__ import annotations

import select
from selectors import EVENT_READ, EVENT_WRITE, DefaultSelector
from typing import Protocol

HAS_EPOLL = hasattr(select, "epoll")
READABLE = 1
WRITABLE = 4
"""The values of EPOLLIN and EPOLLOUT. The reactor uses them on every system."""


class Poller(Protocol):
    """The part of `select.epoll` that the reactor uses."""

    def fileno(self) -> int: ...
    def register(self, fd: int, events: int, /) -> None: ...
    def modify(self, fd: int, events: int, /) -> None: ...
    def unregister(self, fd: int, /) -> None: ...
    def poll(self, seconds: float, /) -> list[tuple[int, int]]: ...


class SelectorPoller:
    """A `Poller` over the system's best selector.

    A selector cannot watch for a hang-up alone. So the reactor notices that a muted client has gone only when
    it reads from it or writes to it again.
    """

    def __init__(self) -> None:
        self._selector = DefaultSelector()

    def fileno(self) -> int:
        """A descriptor that is readable while any socket is ready."""
        return self._selector.fileno()

    def register(self, fd: int, events: int) -> None:
        wanted = (EVENT_READ if events & READABLE else 0) | (EVENT_WRITE if events & WRITABLE else 0)
        if wanted:
            self._selector.register(fd, wanted)

    def modify(self, fd: int, events: int) -> None:
        self.unregister(fd)
        self.register(fd, events)

    def unregister(self, fd: int) -> None:
        if fd in self._selector.get_map():
            self._selector.unregister(fd)

    def poll(self, seconds: float) -> list[tuple[int, int]]:
        """List each ready socket once, although kqueue reports reading and writing separately."""
        ready: dict[int, int] = {}
        for key, found in self._selector.select(seconds):
            events = (READABLE if found & EVENT_READ else 0) | (WRITABLE if found & EVENT_WRITE else 0)
            ready[key.fd] = ready.get(key.fd, 0) | events
        return list(ready.items())


def new_poller() -> Poller:
    return select.epoll() if HAS_EPOLL else SelectorPoller()

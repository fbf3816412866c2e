"""TCP-like connections between named hosts.

A blocked path loses nothing. It holds the data until it reopens, unless the connection is reset first.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from itertools import product
from random import Random
from typing import Any

from tests.sim.scheduler import Scheduler

Address = tuple[str, int]

_CONNECT, _ACCEPT, _CLOSE = object(), object(), object()


class Socket:
    """One end of a connection. It carries any objects, so the cluster bus can skip the encoding."""

    peer: Socket

    def __init__(self, network: Network, host: str, port: int) -> None:
        self._network = network
        self.host, self.port = host, port
        """`port` is the listening port at both ends."""
        self.on_open: Callable[[], None] = lambda: None
        self.on_data: Callable[[Any], None] = lambda data: None
        self.on_close: Callable[[], None] = lambda: None
        self.is_open = True
        self._in_transit: deque[object] = deque()
        self._arrived = 0
        """How many items in transit wait only for the path to reopen."""

    def send(self, item: object) -> None:
        if self.is_open:
            self._in_transit.append(item)
            self._network.scheduler.after(self._network.delay_ms(), self._arrive)

    def close(self) -> None:
        self.send(_CLOSE)
        self.is_open = False
        self._network.sockets.pop(self, None)

    def reset(self) -> None:
        """Break the connection. What is in transit is lost."""
        for end in (self, self.peer):
            end._receive(_CLOSE)

    def _arrive(self) -> None:
        self._arrived += 1
        self.deliver()

    def deliver(self) -> None:
        while self._arrived:
            if self._network.is_blocked(self):
                self._network.held[self] = None
                return
            self._arrived -= 1
            self.peer._receive(self._in_transit.popleft())

    def _receive(self, item: object) -> None:
        if not self.is_open:
            return
        if item is _CLOSE:
            self.close()
            self.on_close()
        elif item is _ACCEPT:
            self.on_open()
        elif item is not _CONNECT:
            self.on_data(item)
        elif accept := self._network.listeners.get((self.host, self.port)):
            self.send(_ACCEPT)
            accept(self)
        else:
            self.close()


class Network:
    """All connections, and the state of the paths between hosts."""

    def __init__(self, scheduler: Scheduler, rng: Random) -> None:
        self.scheduler, self._rng = scheduler, rng
        self.listeners: dict[Address, Callable[[Socket], None]] = {}
        self.sockets: dict[Socket, None] = {}
        self.held: dict[Socket, None] = {}
        self._blocked: set[tuple[str, str, int | None]] = set()

    def connect(self, host: str, address: Address) -> Socket:
        near, far = Socket(self, host, address[1]), Socket(self, *address)
        near.peer, far.peer = far, near
        self.sockets |= {near: None, far: None}
        near.send(_CONNECT)
        return near

    def delay_ms(self) -> int:
        return 1 + self._rng.getrandbits(2)

    def sockets_of(self, host: str) -> list[Socket]:
        return [socket for socket in self.sockets if socket.host == host]

    def is_blocked(self, sender: Socket) -> bool:
        path = sender.host, sender.peer.host
        return bool(self._blocked) and not self._blocked.isdisjoint(((*path, None), (*path, sender.port)))

    def cut(self, hosts: Iterable[str], others: Iterable[str], port: int | None = None) -> None:
        """Block both directions between two groups of hosts, for all connections or for those to one port."""
        for one, other in product(hosts, others):
            self._blocked |= {(one, other, port), (other, one, port)}

    def heal(self) -> None:
        self._blocked.clear()
        held, self.held = self.held, {}
        for socket in held:
            self.scheduler.after(self.delay_ms(), socket.deliver)

"""The reactor's fallback for systems without epoll: a task per socket, which runs turns for that socket."""

from __future__ import annotations

import select
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Protocol

import trio

from shoal.node.runtime.network.connection import Connection
from shoal.node.server.server import Server

HAS_EPOLL = hasattr(select, "epoll")
READABLE = select.EPOLLIN if HAS_EPOLL else 1
WRITABLE = select.EPOLLOUT if HAS_EPOLL else 4
"""`Reactor.turn` takes epoll's event bits on every system."""

POLL_MUTED_SECONDS = 0.01


class TurnRunner(Protocol):
    """The part of the reactor that these tasks use."""

    server: Server
    connections: dict[int, Connection]
    callbacks: dict[int, Callable[[], None]]
    muted: set[Connection]
    read_waits: dict[Connection, trio.CancelScope]

    def turn(self, ready: Iterable[tuple[int, int]]) -> None: ...


async def serve(reactor: TurnRunner, connection: Connection) -> None:
    """Serve one client until it disconnects."""
    while connection.fd in reactor.connections:
        try:
            if reactor.server.runnable:
                await trio.lowlevel.checkpoint()
                reactor.turn([])
            elif connection in reactor.muted:
                await trio.sleep(POLL_MUTED_SECONDS)
                reactor.turn([(connection.fd, WRITABLE)] if connection.unsent else [])
            elif connection.unsent:
                reactor.turn([(connection.fd, await _readable_or_writable(connection))])
            elif await _wait_for_input(reactor, connection):
                reactor.turn([(connection.fd, READABLE)])
        except (trio.ClosedResourceError, ValueError):
            return


async def watch_readable(reactor: TurnRunner, sock: socket.socket) -> None:
    """Run a turn whenever a registered socket is readable, until it is unregistered."""
    fd = sock.fileno()
    with suppress(trio.ClosedResourceError, ValueError):
        while fd in reactor.callbacks:
            await trio.lowlevel.wait_readable(sock)
            reactor.turn([(fd, READABLE)])


async def watch_writable(reactor: TurnRunner, sock: socket.socket) -> None:
    """Run one turn when a registered socket becomes writable."""
    fd = sock.fileno()
    with suppress(trio.ClosedResourceError, ValueError):
        await trio.lowlevel.wait_writable(sock)
        reactor.turn([(fd, WRITABLE)])


async def _wait_for_input(reactor: TurnRunner, connection: Connection) -> bool:
    """Returns False if the reactor has interrupted the wait."""
    with trio.CancelScope() as scope:
        reactor.read_waits[connection] = scope
        try:
            await trio.lowlevel.wait_readable(connection.socket)
        finally:
            del reactor.read_waits[connection]
    return not scope.cancelled_caught


async def _readable_or_writable(connection: Connection) -> int:
    """Wait until the socket is readable or writable, and return the event bits."""
    events = 0

    async def watch(wait: Callable[[socket.socket], Awaitable[None]], event: int) -> None:
        nonlocal events
        with suppress(trio.ClosedResourceError):
            await wait(connection.socket)
        events |= event
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch, trio.lowlevel.wait_readable, READABLE)
        nursery.start_soon(watch, trio.lowlevel.wait_writable, WRITABLE)
    return events

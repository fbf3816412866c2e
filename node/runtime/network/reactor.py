"""The event loop for clients: wait for any socket, run the commands of all ready clients, then reply.

A task per client would cost a wake-up and a scheduling round per request. Instead, one epoll object holds all
client sockets. trio waits for it like any other descriptor, so other tasks run between turns.
`without_epoll.py` is the fallback for other systems.

Back-pressure bounds each client's memory without disconnecting it:

- A client with commands queued for a later turn is not read. Its input stays in the socket.
- A client with too much unsent output runs no commands until it has read some, unless an output limit applies
  (`client_limits.py`).
- Such a client is still read up to READ_AHEAD_BYTES. Many clients send a whole pipeline before they read, and
  would deadlock otherwise. Beyond that size the client is muted: its socket is not read at all.
"""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from gc import get_count
from time import perf_counter
from typing import Protocol

import trio

from shoal.node.runtime.network import without_epoll
from shoal.node.runtime.network.connection import READ_SIZE, Connection
from shoal.node.runtime.network.listener import keep_alive
from shoal.node.runtime.network.without_epoll import HAS_EPOLL, READABLE, WRITABLE
from shoal.node.runtime.process.clock import both_ms
from shoal.node.runtime.process.garbage_collector import END_OF_TURN_THRESHOLD, collect_young
from shoal.node.server.client_input import LARGE_READ_BYTES
from shoal.node.server.clients.client_limits import exceeds_unauthenticated_limit
from shoal.node.server.server import Server
from shoal.node.server.session import Session

TURNS_PER_WAKE = 16
"""Yielding to trio costs more than a turn, so a busy server runs this many turns before other tasks run."""

TURNS_WHILE_SAVING = 4
"""A snapshot gets half a millisecond per wake-up, so this gives it a tenth of the time under any load. It
should finish soon, because every key that changes before it is saved costs time and memory.
"""

MAX_WAKE_SECONDS = 0.01
"""Slow turns yield to other tasks after this long."""

LINGER_SECONDS = 0.001
"""How long to wait in epoll for a busy client's next command.

This avoids a pass through trio's scheduler, which costs as much as ten GETs. Lingering stops after it times
out once, and resumes when a wake-up comes within this time again.
"""

ONLY_HANG_UP = 0
"""epoll reports a hang-up even with an empty event mask."""

READ_AHEAD_BYTES = 32 * 1024 * 1024
"""The most that is read from a client whose commands cannot run yet."""


class EffectPerformer(Protocol):
    """What happens between a turn's commands and its replies: effects, persistence, replication."""

    def perform_effects(self) -> None: ...


class Reactor:
    """Owns the client sockets and drives the turns."""

    def __init__(
        self, server: Server, node: EffectPerformer, nursery: trio.Nursery, *, use_epoll: bool = HAS_EPOLL
    ) -> None:
        self.server = server
        self.node = node
        self.nursery = nursery
        self.connections: dict[int, Connection] = {}
        """By file descriptor."""
        self.by_session: dict[int, Connection] = {}
        self.callbacks: dict[int, Callable[[], None]] = {}
        """The callbacks of sockets that are not clients, by file descriptor."""
        self.muted: set[Connection] = set()
        """Clients that are not read for now."""
        self.epoll = select.epoll() if use_epoll else None

    async def run(self) -> None:
        """Serve until cancelled. Without epoll, each connection has its own task instead."""
        if self.epoll is None:
            return
        fd = self.epoll.fileno()
        lingers = False
        while True:
            if self.server.wants_turn:
                await trio.lowlevel.checkpoint()
            else:
                asleep = perf_counter()
                await trio.lowlevel.wait_readable(fd)
                lingers = lingers or perf_counter() - asleep < LINGER_SECONDS
            lingers = self._serve(self.epoll.poll, lingers=lingers)

    def _serve(self, poll: Callable[[float], list[tuple[int, int]]], *, lingers: bool) -> bool:
        """Run turns while there is work. Return whether to linger next time."""
        server, began = self.server, perf_counter()
        until = began + LINGER_SECONDS if lingers else 0.0
        for _ in range(TURNS_WHILE_SAVING if server.is_saving else TURNS_PER_WAKE):
            wants_turn = server.wants_turn
            lingers_now = lingers and not wants_turn and perf_counter() < until
            ready = poll(LINGER_SECONDS if lingers_now else 0)
            if not ready and not wants_turn:
                return lingers and not lingers_now
            self.turn(ready)
            if perf_counter() - began > MAX_WAKE_SECONDS:
                break
        return lingers

    # --- a turn ------------------------------------------------------------------------------------

    def turn(self, ready: Iterable[tuple[int, int]]) -> None:
        """Read and run the commands of every ready client, then persist, replicate and reply.

        All sockets are read before any command runs. The kernel then displaces the CPU caches once per turn
        instead of once per client, which saves a tenth of the cost of a small command.
        """
        server = self.server
        server.begin_turn(*both_ms())
        connections, busy = self.connections, server.input.busy
        received: list[tuple[Session, bytes]] = []
        for fd, events in ready:
            connection = connections.get(fd)
            if connection is None:
                if fd in self.callbacks:
                    self.callbacks[fd]()
                continue
            if events & WRITABLE:
                self._send_more(connection)
                if events == WRITABLE or fd not in connections:
                    continue
            if busy and connection.session in busy:
                continue
            try:
                data = connection.receive(READ_SIZE)
            except BlockingIOError:
                continue
            except OSError:
                self._close(connection)
                continue
            if not data:
                self._handle_eof(connection)
            elif len(data) < READ_SIZE:
                received.append((connection.session, data))
            else:
                self._receive_full_read(connection, data)
        server.receive_all(received)
        if server.client_limits.deferred:
            self._mute_flooding_clients()
        self.finish_turn()

    def _receive_full_read(self, connection: Connection, data: bytes) -> None:
        """Process a full read at once, because keeping one for every client would take much memory."""
        self.server.receive(connection.session, data)
        self._read_large_argument(connection)

    def _read_large_argument(self, connection: Connection) -> None:
        """If a full read ended inside a large argument, read as much of the argument as has arrived.

        A turn per 64 KiB would cost more than the copying. This is skipped while earlier commands wait: new
        input would be buffered instead of parsed, so the parser's count of missing bytes would be stale.
        """
        session, budget = connection.session, LARGE_READ_BYTES
        while budget and session.parser.lacking and not session.closing and not session.has_input:
            try:
                data = connection.receive(min(session.parser.lacking, budget))
            except OSError:
                return  # no more data; a real error shows at the next read
            if not data:
                return
            budget -= len(data)
            self.server.receive(session, data)

    def finish_turn(self) -> None:
        """Perform the turn's effects, then send its replies. No reply leaves before its effects."""
        server = self.server
        self.node.perform_effects()
        if server.tracking.has_broadcasts:
            server.tracking.broadcast()
        by_session, written = self.by_session, 0
        while server.outgoing:
            outgoing = server.outgoing.copy()
            server.outgoing.clear()
            server.statistics.writes += len(outgoing)
            if server.client_eviction.limit:
                server.client_eviction.touched.update(outgoing)
            for session in outgoing:
                connection = by_session.get(session.id)
                if connection is None:
                    session.out.clear()
                    continue
                pending = session.out_bytes
                if not connection.send():
                    self._close(connection)
                    continue
                written += pending - session.out_bytes
                if connection.unsent:
                    self._handle_partial_send(connection)
        server.statistics.output_bytes += written
        if server.closing:
            closing = server.closing.copy()
            server.closing.clear()
            for session in closing:
                connection = by_session.get(session.id)
                if connection is not None and not connection.unsent:
                    self._close(connection)
        if self.muted:
            self._unmute()
        if server.client_eviction.touched:
            server.client_eviction.enforce()
            self.node.perform_effects()
        if get_count()[0] > END_OF_TURN_THRESHOLD:
            collect_young()

    def _handle_partial_send(self, connection: Connection) -> None:
        """Handle a partial send: wait until the socket is writable, or close a client over its limit."""
        session = connection.session
        if exceeds_unauthenticated_limit(session):
            self._close(connection)
        elif not connection.awaits_writable:
            self.server.eviction.kept_bytes += session.out_bytes
            self._watch(connection)

    def _send_more(self, connection: Connection) -> None:
        """Send buffered output to a writable socket, and let the client's waiting commands resume.

        Only output from earlier turns is sent here. Output from this turn may acknowledge a write that is not
        on disk yet.
        """
        server, session = self.server, connection.session
        pending = session.out_bytes
        if not connection.send_rest():
            self._close(connection)
            return
        server.statistics.writes += 1
        server.statistics.output_bytes += pending - session.out_bytes
        if not connection.unsent:
            if session.closing and not session.out:
                self._close(connection)
                return
            self._watch(connection)
        if session.closing:
            server.closing.append(session)  # closed once the remaining output is sent
        elif session.has_input:
            server.context.run_later(session)

    # --- sockets that are not clients --------------------------------------------------------------

    def register(self, sock: socket.socket, on_ready: Callable[[], None]) -> None:
        """Call `on_ready` within a turn whenever the socket is readable or closed."""
        self.callbacks[sock.fileno()] = on_ready
        if self.epoll is not None:
            self.epoll.register(sock.fileno(), READABLE)
        else:
            self.nursery.start_soon(without_epoll.watch_readable, self, sock)

    def watch_writable(self, sock: socket.socket, *, is_wanted: bool) -> None:
        """Set whether a registered socket's callback also runs when the socket is writable."""
        if self.epoll is not None:
            self.epoll.modify(sock.fileno(), READABLE | WRITABLE if is_wanted else READABLE)
        elif is_wanted:
            self.nursery.start_soon(without_epoll.watch_writable, self, sock)

    def unregister(self, sock: socket.socket) -> None:
        """Stop watching a socket. Call this before closing it."""
        del self.callbacks[sock.fileno()]
        if self.epoll is not None:
            self.epoll.unregister(sock.fileno())
        else:
            trio.lowlevel.notify_closing(sock)

    # --- back-pressure -----------------------------------------------------------------------------

    def _mute(self, connection: Connection) -> None:
        """Stop reading from a client, so that its input backs up in the kernel."""
        self.muted.add(connection)
        self._watch(connection)

    def _mute_flooding_clients(self) -> None:
        deferred, self.server.client_limits.deferred = self.server.client_limits.deferred, []
        for session in deferred:
            if len(session.read_ahead) > READ_AHEAD_BYTES and session.id in self.by_session:
                self._mute(self.by_session[session.id])

    def _unmute(self) -> None:
        """Resume reading from clients that have caught up. Close those that sent EOF and are done."""
        for connection in list(self.muted):
            if connection.at_eof:
                if not connection.session.has_input and not connection.unsent:
                    self._close(connection)
            elif len(connection.session.read_ahead) <= READ_AHEAD_BYTES // 2:
                self.muted.discard(connection)
                self._watch(connection)

    def _handle_eof(self, connection: Connection) -> None:
        """Handle EOF. Pending commands still run and get replies, but a blocked client is closed."""
        session = connection.session
        is_done = not session.has_input and not session.out_bytes
        if connection.at_eof or session.blocked is not None or is_done:
            self._close(connection)
        else:
            connection.at_eof = True
            self._mute(connection)

    # --- connections -------------------------------------------------------------------------------

    def accept(self, sock: socket.socket) -> None:
        """Adopt a connected, non-blocking socket as a client, or reject it with an error reply."""
        server = self.server
        address = _address_of(sock, peer=True)
        error_reply = server.client_limits.refusal(address)
        if error_reply is not None:
            with suppress(OSError):
                sock.send(error_reply)
            sock.close()
            return
        if server.config.tcp_keepalive and sock.family != socket.AF_UNIX:
            with suppress(OSError):  # the peer may have disconnected
                keep_alive(sock, server.config.tcp_keepalive)
        session = server.connect(address, _address_of(sock, peer=False))
        connection = Connection(sock, session)
        session.fd = connection.fd
        self.connections[connection.fd] = connection
        self.by_session[session.id] = connection
        if self.epoll is not None:
            self.epoll.register(connection.fd, READABLE)
        else:
            self.nursery.start_soon(without_epoll.serve, self, connection)

    def _watch(self, connection: Connection) -> None:
        """Watch for input unless the client is muted, and for writability while it has unsent output."""
        connection.awaits_writable = bool(connection.unsent)
        if self.epoll is not None:
            events = ONLY_HANG_UP if connection in self.muted else READABLE
            if connection.awaits_writable:
                events |= WRITABLE
            self.epoll.modify(connection.fd, events)

    def _close(self, connection: Connection) -> None:
        if self.connections.pop(connection.fd, None) is None:
            return
        self.muted.discard(connection)
        del self.by_session[connection.session.id]
        if self.epoll is not None:
            self.epoll.unregister(connection.fd)
        else:
            trio.lowlevel.notify_closing(connection.socket)
        connection.socket.close()
        self.server.disconnect(connection.session)

    def close_session(self, session: Session) -> None:
        """Close a client at once and discard its unsent output."""
        connection = self.by_session.get(session.id)
        if connection is not None:
            self._close(connection)


def _address_of(sock: socket.socket, *, peer: bool) -> str:
    """`ip:port` of one end, as CLIENT LIST shows it; `path:0` for a Unix socket."""
    try:
        name = sock.getpeername() if peer else sock.getsockname()
    except OSError:
        return "?:0"
    if sock.family == socket.AF_UNIX:
        path = os.fsencode(name or sock.getsockname()).decode("utf-8", "replace")  # for display only
        return f"{path}:0"
    return f"[{name[0]}]:{name[1]}" if sock.family == socket.AF_INET6 else f"{name[0]}:{name[1]}"

"""The event loop for clients: wait for any socket, run the commands of all ready clients, then reply.

This loop is the *reactor*, and one iteration of it is a *turn*. Its commands queue effects, such as AOF
writes, which `finish_turn` performs before it replies. The compiled loop skips that method in a quick turn,
whose commands use nothing but keys.

A task per client would cost a wake-up and a scheduling round per request. Instead, one epoll object holds all
client sockets. trio waits for it like any other descriptor, so other tasks run between turns.
`without_epoll.py` stands in for it on other systems. `runtime/native/event_loop.pyx` is the compiled loop.
For the same reason, this loop serves the cluster bus and runs the periodic work, both between its turns.

`client_sockets.py` has what happens to a single socket: sending, back-pressure and closing.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from gc import get_count
from time import monotonic, perf_counter, perf_counter_ns
from typing import Protocol

import trio

from shoal.node.implementation import IS_COMPILED
from shoal.node.runtime.disk.aof_appender import AofAppender
from shoal.node.runtime.network.client_sockets import ClientSockets
from shoal.node.runtime.network.connection import READ_SIZE, Connection
from shoal.node.runtime.network.listener import address_of, keep_alive
from shoal.node.runtime.network.without_epoll import HAS_EPOLL, READABLE, WRITABLE, Poller, new_poller
from shoal.node.runtime.periodic import Periodic, PeriodicRunner
from shoal.node.runtime.process.garbage_collector import END_OF_TURN_THRESHOLD
from shoal.node.runtime.process.other_tasks import OtherTasks
from shoal.node.runtime.system import SYSTEM, System, let_links_read
from shoal.node.server.client_input import LARGE_READ_BYTES
from shoal.node.server.clients.reserve import TOO_MANY_CLIENTS
from shoal.node.server.jobs.schedule import Schedule
from shoal.node.server.server import Server
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.session import UNIX_SOCKET_PORT, Session

if IS_COMPILED:
    from shoal.node.runtime.native.event_loop import EventLoop

STAY_SECONDS = 0.001
"""How long a busy reactor runs turns before it yields to other tasks. Yielding costs more than a turn, so it
stays longer while they have nothing to do.
"""

LINGER_SECONDS = 0.001
"""How long to wait in epoll for a busy client's next command.

This avoids a pass through trio's scheduler, which costs as much as ten GETs. Lingering stops after it times
out once, and resumes when a wake-up comes within this time again.
"""

MAX_ALARM_MS = 2000
"""A later job needs no alarm yet, because each tick ends with `finish_turn`. DEBUG can stop the ticks."""

NO_BUS = -1


class EffectPerformer(Protocol):
    """What happens between a turn's commands and its replies: effects, persistence, replication."""

    aof_appender: AofAppender
    """Performs the only effect of a quick turn."""

    def perform_effects(self) -> None: ...


class Reactor(ClientSockets):
    """Drives the turns, and admits new clients."""

    def __init__(
        self,
        server: Server,
        node: EffectPerformer,
        nursery: trio.Nursery,
        system: System = SYSTEM,
        *,
        poller: Poller | None = None,
    ) -> None:
        super().__init__(server, system, poller or new_poller())
        self.node = node
        self.nursery = nursery
        self.callbacks: dict[int, Callable[[], object]] = {}
        """The callbacks of sockets that are not clients, by file descriptor."""
        self.client_listeners: set[int] = set()
        """The listening sockets in `callbacks` on which the compiled loop may accept clients itself."""
        self.allows_quick_turns = True
        """Whether the compiled loop may run quick turns now. Otherwise each turn is a full one."""
        self.is_idle = False
        """If so, the node must see every turn. See `idle_mode.py`."""
        self.before_turn: Callable[[Iterable[tuple[int, int]]], None] | None = None
        """Set while an embedded node follows its owner's clock. The compiled loop then stays unused."""
        self._alarm: trio.CancelScope | None = None
        """Ends the wait for input, while there is one."""
        self.periodic = PeriodicRunner(self._advance_alarm)
        self.has_stopped = False
        self.bus_fd = NO_BUS
        self.serve_bus: Callable[[], bool] = lambda: True
        """Called while `bus_fd` is readable. Returns True if it has done no more than answer pings."""
        self._event_loop: EventLoop | None = None
        if HAS_EPOLL and poller is None and server.native_input is not None:  # None in pure Python
            self._event_loop = EventLoop(self, server.native_input)

    async def run(self) -> None:
        """Serve until cancelled: yield to trio or sleep, run turns for a while, then do any periodic work."""
        server = self.server
        lingers = False
        others = OtherTasks(server.statistics, trio.lowlevel.current_task())
        trio.lowlevel.add_instrument(others)
        await let_links_read()  # `others` has missed the tasks that are scheduled already
        while True:
            left = perf_counter()
            if lingers or server.wants_turn or self.periodic.is_due():
                await trio.lowlevel.checkpoint()
                lingers &= perf_counter() - left < LINGER_SECONDS  # busy tasks can use the time
            else:
                await self._sleep()
                lingers = perf_counter() - left < LINGER_SECONDS
            if self._event_loop is not None and self.before_turn is None:
                lingers = self._event_loop.serve(STAY_SECONDS, lingers, others)
            else:
                lingers = self._serve(STAY_SECONDS, lingers)
                while lingers and others.are_idle() and not self.periodic.is_due():
                    lingers = self._serve(STAY_SECONDS, lingers)
            if self.periodic.is_due():
                self.periodic.run_due()

    def start_periodic(self, periodic: Periodic) -> None:
        self.periodic.start(periodic)

    def add_bus(self, fd: int, serve: Callable[[], bool]) -> None:
        """Serve the cluster bus from now on."""
        self.bus_fd = fd
        self.serve_bus = serve
        self.epoll.register(fd, READABLE)

    def stop(self) -> None:
        """End the periodic work and the bus at once, and return to trio. The caller cancels `run`."""
        self.has_stopped = True
        self.periodic.stop()
        self.serve_bus = lambda: False

    async def _sleep(self) -> None:
        """Wait for input, or until a job or periodic work is due."""
        self._alarm = alarm = trio.CancelScope()
        self._set_alarm(alarm)
        self._advance_alarm()
        with alarm:
            await trio.lowlevel.wait_readable(self.epoll.fileno())
        self._alarm = None
        if alarm.cancelled_caught and not self.ms_until_job():
            self.turn([])

    def _set_alarm(self, alarm: trio.CancelScope) -> None:
        """Make the sleep end when the next job is due, if that is soon or the ticks are paused."""
        if (wait_ms := self.ms_until_job()) < MAX_ALARM_MS or self.server.cron_is_paused:
            alarm.deadline = min(alarm.deadline, trio.current_time() + wait_ms / 1000)

    def _advance_alarm(self) -> None:
        """End the current sleep, if there is one, when periodic work is due."""
        if self._alarm is not None:
            deadline = trio.current_time() + self.periodic.next_at - monotonic()
            self._alarm.deadline = min(self._alarm.deadline, deadline)

    def ms_until_job(self, jobs: Schedule | None = None) -> int:
        """Return the time until the next job, such as expiry. It adds 1 ms, so no timeout ends early."""
        return max((jobs or self.server.jobs).next_ms() + 1 - self._system.steady_ms(), 0)

    def _serve(self, seconds: float, lingers: bool) -> bool:
        """Run turns while there is work, for about `seconds`. Return whether to linger next time."""
        server = self.server
        until = perf_counter() + seconds
        while perf_counter() < until:
            wants_turn = server.wants_turn
            ready = self.epoll.poll(LINGER_SECONDS if lingers and not wants_turn else 0)
            if self.bus_fd != NO_BUS and (self.bus_fd, READABLE) in ready:
                ready.remove((self.bus_fd, READABLE))
                self.serve_bus()
            if not ready and not wants_turn:
                return False
            began_ns = perf_counter_ns()
            self.turn(ready)
            elapsed_ns = perf_counter_ns() - began_ns
            server.statistics.time_turns(elapsed_ns, elapsed_ns)  # the total, and the longest turn
        return lingers

    # --- a turn ------------------------------------------------------------------------------------

    def turn(self, ready: Iterable[tuple[int, int]]) -> None:
        """Read and run the commands of every ready client, then persist, replicate and reply.

        All sockets are read before any command runs. The kernel then displaces the CPU caches once per turn
        instead of once per client, which saves a tenth of the cost of a small command.
        """
        server = self.server
        if self.before_turn is not None:
            self.before_turn(ready)
        server.begin_turn(*self._system.both_ms())
        busy = server.input.busy  # these have commands left over, and are not read
        received: list[tuple[Session, bytes]] = []
        for fd, events in ready:
            connection = self.connections.get(fd)
            if connection is None or events != READABLE:
                connection = self.handle_event(fd, events)
            if connection is None or connection.session in busy:
                continue
            try:
                data = connection.receive(READ_SIZE)
            except BlockingIOError:
                continue
            except OSError:
                self.handle_reset(connection)
                continue
            if not data:
                self.handle_eof(connection)
            elif len(data) < READ_SIZE:
                received.append((connection.session, data))
            else:
                self.handle_full_read(connection, data)
        server.receive_all(received)
        self.finish_turn()

    def handle_event(self, fd: int, events: int) -> Connection | None:
        """Do all that an event calls for, except reading a client. Return the client if it is readable."""
        connection = self.connections.get(fd)
        if connection is None:
            if fd in self.callbacks:
                self.callbacks[fd]()
        elif events & WRITABLE:
            self._send_more(connection)
            if events == WRITABLE or fd not in self.connections:
                return None
        return connection

    def handle_full_read(self, connection: Connection, data: bytes) -> None:
        """Process a full read at once, because keeping one for every client would take much memory."""
        self.server.receive(connection.session, data)
        self._read_large_argument(connection)

    def _read_large_argument(self, connection: Connection) -> None:
        """If a full read ended inside a large argument, read as much of the argument as has arrived.

        A turn per 64 KiB would cost more than the copying. This is skipped while earlier commands wait: new
        input would be buffered instead of parsed, so the parser's count of missing bytes would be stale.
        """
        session = connection.session
        budget = LARGE_READ_BYTES
        while budget > 0 and session.parser.lacking and not session.closing and not session.has_input:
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
        if server.client_limits.deferred:
            self._mute_flooding_clients()
        if server.durable is None:  # durable mode adds a marker, by which replicas confirm the writes
            self.node.perform_effects()
        if server.durable is not None:  # an effect may have turned it on
            server.durable.perform_with_markers(self.node.perform_effects)
        if server.tracking.to_broadcast:
            server.tracking.broadcast()  # the invalidations of CLIENT TRACKING with BCAST
        is_steady = server.durable is None or server.durable.allows_quick_turns
        self.allows_quick_turns = is_steady and not self.is_idle
        if server.import_replies.held:  # each `sort_output` holds back the replies that await replicas
            server.import_replies.sort_output()
        if server.durable is not None:
            server.durable.sort_output()
        while server.outgoing:
            self._send_replies()
        if server.closing:
            closing = server.closing.copy()
            server.closing.clear()
            for session in closing:
                connection = self.by_session.get(session.id)
                if connection is not None and not session.out_bytes:
                    self._close(connection)
        if self.muted:
            self._unmute()
        if server.client_eviction.touched:
            server.client_eviction.enforce()  # closes the largest clients, for `maxmemory-clients`
            self.node.perform_effects()
        if get_count()[0] > END_OF_TURN_THRESHOLD:
            self._system.collect_young()  # now that the turn's temporary objects are gone
        if self._alarm is not None:  # the turn of another task may have made a job due
            self._set_alarm(self._alarm)

    def has_memory_to_release(self) -> bool:
        """Whether quick turns may have piled up propagated writes, data to be freed or young objects."""
        # If so, the compiled loop makes its next turn a full one.
        keyspace = self.server.keyspace
        is_freeing = bool(keyspace.discarded or keyspace.discarded_values)
        return keyspace.is_propagating or is_freeing or get_count()[0] > END_OF_TURN_THRESHOLD

    def _send_replies(self) -> None:
        """Send the output of each session in `Server.outgoing`, and empty that."""
        if self._event_loop is not None:
            self._event_loop.send_replies()
            return
        outgoing = self.server.outgoing.copy()
        self.server.outgoing.clear()
        for session in outgoing:
            self.send(session)

    # --- sockets that are not clients --------------------------------------------------------------

    def register(self, sock: socket.socket, on_ready: Callable[[], object]) -> None:
        """Call `on_ready` within a turn whenever the socket is readable or closed.

        It returns True if it has done no more than compiled handlers do, so that the turn may stay quick.
        A `SteadyStream` means the same, and lets the compiled loop read on by itself.
        """
        self.callbacks[sock.fileno()] = on_ready
        self.epoll.register(sock.fileno(), READABLE)

    def watch_writable(self, sock: socket.socket, *, is_wanted: bool) -> None:
        """Set whether a registered socket's callback also runs when the socket is writable."""
        self.epoll.modify(sock.fileno(), READABLE | WRITABLE if is_wanted else READABLE)

    def unregister(self, sock: socket.socket) -> None:
        """Stop watching a socket. Call this before closing it."""
        del self.callbacks[sock.fileno()]
        self.client_listeners.discard(sock.fileno())
        self.epoll.unregister(sock.fileno())

    # --- new clients -----------------------------------------------------------------------------------

    def accept(
        self,
        sock: socket.socket,
        adopt: Callable[[socket.socket, Session], Connection] = Connection,
        *,
        kind: type[ServerSession] = ServerSession,
        address: str = "",
    ) -> Session | None:
        """Adopt a connected, non-blocking socket as a client, or send an error reply and return None.

        `address` is the client's, if the socket may not know it any more.
        """
        address = address or address_of(sock, peer=True)
        seconds = self.server.config.tcp_keepalive
        if seconds and not address.endswith(UNIX_SOCKET_PORT):
            with suppress(OSError):  # the peer may have disconnected
                keep_alive(sock, seconds)
        return self.admit(sock, address, address_of(sock, peer=False), adopt, kind)

    def admit(
        self,
        sock: socket.socket,
        address: str,
        local_address: str,
        adopt: Callable[[socket.socket, Session], Connection] = Connection,
        kind: type[ServerSession] = ServerSession,
    ) -> Session | None:
        """Like `accept`, for a socket whose options are set. Below `maxclients`, this needs no full turn."""
        server = self.server
        if self._system.is_kept_for_files(sock):
            server.statistics.connections_rejected += 1
            error_reply: bytes | None = TOO_MANY_CLIENTS
        else:
            error_reply = server.client_limits.refusal(address, may_use_reserve=kind is ServerSession)
        if error_reply is not None:
            with suppress(OSError):
                sock.send(error_reply)
            sock.close()
            return None
        if is_full := server.client_limits.is_full:  # another client may have to make room
            self.finish_turn()
            # A change of the cluster's shared users or directives must reach even a full node.
            is_full = server.client_limits.is_full and server.gates.shares_state and kind is ServerSession
        session = server.connect(address, local_address, kind)
        if is_full:  # let it in above `maxclients`, as one of the reserved connections
            server.client_limits.reserve.admit(session, server.dispatcher.execute_here)
        self.add(adopt(sock, session))
        return session

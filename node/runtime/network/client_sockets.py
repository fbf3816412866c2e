"""The sockets of the clients: sending, back-pressure, EOF and closing. `reactor.py` decides when.

Back-pressure bounds each client's memory without disconnecting it:

- A client with commands queued for a later turn is not read. Its input stays in the socket.
- A client with too much unsent output runs no commands until it has read some, unless an output limit applies
  (`client_limits.py`).
- Such a client is still read up to READ_AHEAD_BYTES. Many clients send a whole pipeline before they read, and
  would deadlock otherwise. Beyond that size the client is muted: its socket is not read at all.

Input that has arrived runs even if its client has closed the connection, up to a command that has to wait. A
long pipeline takes several turns, and a closed socket answers the first replies with a TCP reset. So a reset
ends only the output.
"""

from __future__ import annotations

from shoal.node.runtime.network.connection import READ_SIZE, Connection
from shoal.node.runtime.network.without_epoll import READABLE, WRITABLE, Poller
from shoal.node.runtime.system import System
from shoal.node.server.clients.client_limits import exceeds_unauthenticated_limit
from shoal.node.server.jobs.stepping import outlasts_input
from shoal.node.server.server import Server
from shoal.node.server.state.client_state import BlockReason
from shoal.node.server.state.session import Session

ONLY_HANG_UP = 0
"""epoll reports a hang-up even with an empty event mask."""

READ_AHEAD_BYTES = 32 * 1024 * 1024
"""The most that is read from a client whose commands cannot run yet."""


class ClientSockets:
    """Owns the client sockets. `Reactor` inherits from it, which spares a turn any delegating call."""

    def __init__(self, server: Server, system: System, epoll: Poller) -> None:
        self.server = server
        self.epoll = epoll
        self._system = system
        self.connections: dict[int, Connection] = {}
        """By file descriptor."""
        self.by_session: dict[int, Connection] = {}
        self.muted: set[Connection] = set()
        """Clients that are not read for now."""
        server.context.has_hung_up = self._has_hung_up  # a held command of such a client is dropped

    def add(self, connection: Connection) -> None:
        connection.session.fd = connection.fd
        self.connections[connection.fd] = connection
        self.by_session[connection.session.id] = connection
        self.epoll.register(connection.fd, READABLE)

    def _watch(self, connection: Connection) -> None:
        """Watch for input unless the client is muted, and for writability while it has unsent output."""
        if not connection.is_watched:
            return
        connection.awaits_writable = bool(connection.unsent)
        events = ONLY_HANG_UP if connection in self.muted else READABLE
        if connection.awaits_writable:
            events |= WRITABLE
        self.epoll.modify(connection.fd, events)

    def _unwatch(self, connection: Connection) -> None:
        if connection.is_watched:
            connection.is_watched = False
            self.epoll.unregister(connection.fd)

    # --- sending ---------------------------------------------------------------------------------------

    def send(self, session: Session) -> bool:
        """Send a client's output. Return whether its socket took all of it."""
        connection = self.by_session.get(session.id)
        statistics = self.server.statistics
        pending = session.out_bytes
        if connection is None:
            session.out.clear()
            return False
        statistics.writes += 1
        if not connection.send():
            self._end_output(connection)
            return False
        self._count_output(session, pending - session.out_bytes)
        if connection.unsent:
            self._handle_partial_send(connection)
        return not connection.unsent

    def _count_output(self, session: Session, size: int) -> None:
        statistics = self.server.statistics
        statistics.output_bytes += size
        session.total_output_bytes += size
        if session.is_replica_link:
            statistics.replication_output_bytes += size

    def _handle_partial_send(self, connection: Connection) -> None:
        """Handle a partial send: wait until the socket is writable, or close a client over its limit."""
        session = connection.session
        if self.server.client_eviction.limit:
            self.server.client_eviction.touched.add(session)  # to be measured for `maxmemory-clients`
        if exceeds_unauthenticated_limit(session):
            self._close(connection)
        elif not connection.awaits_writable:
            self._watch(connection)

    def _send_more(self, connection: Connection) -> None:
        """Send buffered output to a writable socket, and let the client's waiting commands resume.

        Only output from earlier turns is sent here. Output from this turn may acknowledge a write that is not
        on disk yet.
        """
        server = self.server
        session = connection.session
        pending = session.out_bytes
        if not connection.send_rest():
            self._end_output(connection)
            return
        server.statistics.writes += 1
        self._count_output(session, pending - session.out_bytes)
        if not connection.unsent:
            if session.closing and not session.out_bytes:
                self._close(connection)
                return
            self._watch(connection)
        if session.closing:
            server.closing.append(session)  # closed once the remaining output is sent
        elif session.has_input:
            server.context.run_later(session)

    def _end_output(self, connection: Connection) -> bool:
        """After a socket error, discard a client's output, or close it. Return whether it is still open."""
        session = connection.session
        if not (_outlasts_output(session) and self._system.has_hung_up(connection.socket)):
            self._close(connection)
            return False
        connection.is_reset = True
        connection.discard_unsent()
        if connection.awaits_writable:
            self._watch(connection)
        if session.has_input:  # it may have been throttled
            self.server.context.run_later(session)
        return True

    # --- back-pressure -----------------------------------------------------------------------------

    def _mute(self, connection: Connection) -> None:
        """Stop reading from a client, so that its input backs up in the kernel."""
        self.muted.add(connection)
        self._watch(connection)

    def _mute_flooding_clients(self) -> None:
        """Stop reading from the clients whose deferred input exceeds the read-ahead limit."""
        deferred = self.server.client_limits.deferred
        self.server.client_limits.deferred = []
        for session in deferred:
            if len(session.read_ahead) > _read_ahead_limit(session) and session.id in self.by_session:
                self._mute(self.by_session[session.id])

    def _unmute(self) -> None:
        """Resume reading from clients that have caught up. Close those that sent EOF and are done."""
        for connection in list(self.muted):
            if connection.at_eof:
                if _is_finished(connection):
                    self._close(connection)
                elif _waits_to_run(connection.session):
                    self._give_up(connection)
            elif len(connection.session.read_ahead) <= _read_ahead_limit(connection.session) // 2:
                self.muted.discard(connection)
                self._watch(connection)

    def handle_reset(self, connection: Connection) -> None:
        """Handle a failed read, or a hang-up after EOF: no more input arrives, and nobody reads replies."""
        if not self._end_output(connection):
            return
        self._unwatch(connection)  # the poller would report the hang-up in every turn
        self._end_input(connection)

    def handle_eof(self, connection: Connection) -> None:
        """Handle EOF. Pending commands still run and get replies, but a blocked client is closed.

        A session has `forwarding` if this node is its proxy, and sends its commands to their primaries.
        One with `upstream` is the proxy's own connection to a primary.
        """
        if connection.at_eof or connection.is_reset:
            self.handle_reset(connection)
            return
        session = connection.session
        # With `at-least-once-pops`, an orderly close acknowledges the pops whose replies were delivered.
        may_acknowledge = session.unreceived_pops is not None and not session.closing
        if may_acknowledge and not self._system.has_undelivered_output(connection.socket):
            if session.forwarding is None:
                self.server.pop_log.client_closed(session)
            elif not (session.out_bytes or session.has_input or session.forwarding.is_waiting):
                session.forwarding.has_received_all = True
        self._end_input(connection)

    def _end_input(self, connection: Connection) -> None:
        """Close a client that sends no more, or keep it until its pending commands have run."""
        session = connection.session
        if _is_waiting(session) or session.upstream is not None or _is_finished(connection):
            self._close(connection)
            # A script that has stopped in the debugger of this client (SCRIPT DEBUG) runs on now.
            if session.debugs_scripts and self.server.suspension.wants_turn:
                self.server.suspension.resume()  # or the rest of this turn's commands would get BUSY
        elif not connection.at_eof:
            connection.at_eof = True
            self._mute(connection)
            if session.forwarding is not None:
                session.forwarding.input_ended()

    def _give_up(self, connection: Connection) -> None:
        """Drop a command that has blocked after its client's EOF. Close once earlier replies are sent."""
        session = connection.session
        self.server.blocked.forget(session)
        session.close_after_reply()
        if not session.out_bytes:
            self._close(connection)

    def _has_hung_up(self, session: Session) -> bool:
        connection = self.by_session.get(session.id)
        return connection is not None and (connection.at_eof or self._system.has_hung_up(connection.socket))

    # --- closing ---------------------------------------------------------------------------------------

    def _close(self, connection: Connection) -> None:
        """Close a client's socket and disconnect its session, unless that has been done."""
        if self.connections.pop(connection.fd, None) is None:
            return
        self.muted.discard(connection)
        del self.by_session[connection.session.id]
        self._unwatch(connection)
        connection.socket.close()
        self.server.disconnect(connection.session)

    def close_if_at_rest(self, connection: Connection) -> bool:
        """Close a client if that concerns no other client or job: it is *at rest*. Return whether it was."""
        if is_at_rest := self.server.is_at_rest(connection.session):
            self._close(connection)
        return is_at_rest

    def close_quitting(self) -> bool:
        """Close the clients in `Server.closing` as far as they are at rest. Return whether all were."""
        # The compiled loop calls this after a quick turn, and leaves any others to `finish_turn`.
        closing = self.server.closing
        while (
            closing
            and (connection := self.by_session.get(closing[-1].id))
            and self.close_if_at_rest(connection)
        ):
            closing.pop()
        return not closing

    def close_session(self, session: Session) -> None:
        """Close a client at once and discard its unsent output."""
        connection = self.by_session.get(session.id)
        if connection is not None:
            self._close(connection)


def _outlasts_input(session: Session) -> bool:
    """Whether a command goes on after its client's EOF: one that runs in steps, or a forwarded one."""
    return outlasts_input(session) or (session.forwarding is not None and session.forwarding.is_waiting)


def _outlasts_output(session: Session) -> bool:
    """Whether a client's input still runs once nobody reads its replies. That of another node does not."""
    is_node = session.upstream is not None or session.is_link or session.is_replica_link
    if is_node or session.is_migration_source or session.debugs_scripts:
        return False
    return not (session.closing or session.must_authenticate or _is_waiting(session))


def _is_waiting(session: Session) -> bool:
    """Whether the client is blocked in a command that ends with its input."""
    return session.blocked is not None and not _outlasts_input(session)


def _waits_to_run(session: Session) -> bool:
    """Whether the client is blocked before its command has had any effect."""
    reasons = BlockReason.KEYS, BlockReason.PAUSE, BlockReason.OUTAGE, BlockReason.MIGRATE
    return session.blocked is not None and session.blocked.reason in reasons


def _is_finished(connection: Connection) -> bool:
    """Whether a client that sends no more has no command left to run, and no reply left to get."""
    session = connection.session
    if connection.is_reset:
        is_forwarding = session.forwarding is not None and session.forwarding.is_waiting
        return _is_waiting(session) or not (session.has_input or is_forwarding)
    return not (session.has_input or session.out_bytes or _outlasts_input(session))


def _read_ahead_limit(session: Session) -> int:
    """Return how much input to buffer for a client whose commands cannot run yet.

    It is little before authentication, and for the source of a migration, which waits when its socket is
    full.
    """
    return READ_SIZE if session.must_authenticate or session.is_migration_source else READ_AHEAD_BYTES

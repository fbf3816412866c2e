"""A node without its sockets: the dataset, the clients, and what one turn does with them.

The runtime calls `begin_turn`, hands over what was read with `receive`, and then carries out what has
gathered: `effects` in order, the replication stream, and what is `outgoing` for each client. Time comes
in through `begin_turn`; randomness and the clock of the stopwatch are handed in at the start.

A command's way goes on in `dispatch.py`. What else a server does has a file of its own, named like the
attribute that `Server` has for it: `propagation.py`, `active_expiry.py`, `clients/tracking.py` and so on.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.events import ReplicationProgress
from shoal.cluster.reports import LinkBuffer
from shoal.node.resp.parser import Arguments, QueryBufferExceeded, parse_short
from shoal.node.resp.replies import CommandError, Status
from shoal.node.server.acl.access import AccessControl
from shoal.node.server.active_expiry import ActiveExpiry
from shoal.node.server.apply_config import register_server_hooks
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.blocked_on_keys import BlockedOnKeys
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.clients.client_limits import ClientLimits
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.cluster.imported_keys import ImportedKeys
from shoal.node.server.config.config import Config
from shoal.node.server.context import ServerContext
from shoal.node.server.dispatch import Dispatcher
from shoal.node.server.effects import ReplaceSnapshot, ServerEffect
from shoal.node.server.eviction import Eviction
from shoal.node.server.host import Host
from shoal.node.server.monitoring.command_logs import CommandLogs
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.monitoring.latency import LatencyMonitor
from shoal.node.server.monitoring.monitor import monitor_line
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.persistence.rdb_state import Loading, RdbState
from shoal.node.server.propagation import Propagation
from shoal.node.server.replay import Replay
from shoal.node.server.replication import roles
from shoal.node.server.replication.replication import Replication
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.scripting.suspension import Suspension
from shoal.node.server.session import Session

if TYPE_CHECKING:
    from shoal.node.server.cluster.cluster_mode import ClusterMode

COMMANDS_PER_CLIENT_PER_TURN = 1000
"""After so many commands a client waits for the next turn, so that a long pipeline starves nobody. It waits
sooner if they take longer than `timer.SHARE_NS`."""

PARSED_AT_ONCE = 64 * 1024
"""How many bytes of what was read ahead become commands at a time: about a share of a turn."""

READ_ON_BYTES = 1024 * 1024
"""How many of a large argument are read, or taken apart, in one turn."""

LEFT_OVER_NS = 5_000_000
"""How long a turn goes on with commands left over from earlier ones, before it looks at what is new."""

LONGEST_ERROR_CODE = 30
MOST_ERROR_CODES = 128
"""Beyond this number, new error codes of scripts are counted under one name, as in Valkey."""


class Server:
    """One node."""

    def __init__(
        self, config: Config, rng: Random, clock_ns: Callable[[], int], *, now_ms: int, run_id: str
    ) -> None:
        self.config, self.rng, self.run_id, self.started_ms = config, rng, run_id, now_ms
        self.context = context = ServerContext(config, rng, clock_ns, now_ms)
        self.keyspace, self.encoding_limits = context.keyspace, context.encoding_limits
        self.gates, self.pause, self.statistics = context.gates, context.gates.pause, context.statistics
        self.sessions, self.runnable = context.sessions, context.runnable
        self.effects, self.outgoing, self.closing = context.effects, context.outgoing, context.closing
        self.busy: set[Session] = set()  # were runnable when this turn began, so they are not read in it

        # The dataset, and who is told how it changes
        self.propagation = Propagation(self)
        self.blocked = BlockedClients(self)
        self.aof = AofState(self)
        self.keyspace.on_expired = self.propagation.record_deletion
        self.keyspace.on_fields_expired = self.propagation.record_field_deletion
        self.keyspace.on_flushed = self._replace_snapshot
        self.active_expiry = ActiveExpiry(self)
        self.eviction = Eviction(self)
        self.rdb = RdbState()

        # Clients: who they are, what they wait for, listen to and are owed
        self.acl = AccessControl(context)
        self.blocked_on_keys = BlockedOnKeys(self)
        self.client_limits = ClientLimits(self)
        self.client_eviction = ClientEviction(self)
        self.pubsub = PubSub(self.client_eviction)
        self.tracking = Tracking(self)
        self.monitors: list[Session] = []
        """Clients that watch every command, see MONITOR."""

        # The cluster; without one, None
        self.cluster: ClusterMode | None = None
        self.imported_keys = ImportedKeys(self)
        self.link_buffer: Callable[[int], LinkBuffer] = lambda link: LinkBuffer()
        """The send buffer of a bus link, as the runtime sees it."""

        self.cron_is_paused = False  # on while a test looks at what the cron would do: DEBUG PAUSE-CRON

        # What is counted and measured
        self.error_counts: Counter[str] = Counter()
        self.timer = CommandTimer(self, clock_ns)
        self.latency, self.command_logs = LatencyMonitor(), CommandLogs(self)

        # What runs commands, and where they come from besides clients
        self.dispatcher = Dispatcher(self)
        self.suspension = Suspension(self)
        self.replay = Replay(self)
        self.replication = Replication(self)
        self.gates.count_good_replicas = self.replication.count_good_replicas
        self.scripts = Scripts(self)
        register_server_hooks(self)

    # --- turns -------------------------------------------------------------------------------------

    def begin_turn(self, now_ms: int, steady_ms: int | None = None) -> None:
        """Note the time, expire what is due, wake whom time wakes, and go on with what was left over.

        Both clocks are the keyspace's. Where nobody corrects the calendar, one number is enough.
        """
        keyspace = self.keyspace
        keyspace.now_ms = now_ms
        steady_ms = now_ms if steady_ms is None else steady_ms
        if steady_ms != keyspace.steady_ms:  # one number for a millisecond: keys used in it refer to it
            keyspace.steady_ms = steady_ms
        self.statistics.turns += 1
        if steady_ms >= self.statistics.next_sample_ms:
            self._look_at_itself()
        if self.scripts.suspension.wants_turn:
            self.scripts.suspension.resume()
        elif not self.scripts.suspension.is_suspended:
            if steady_ms >= self.active_expiry.next_ms:
                self.active_expiry.run(steady_ms)
            if self.eviction.limit:
                self.eviction.begin_turn(steady_ms)
        if self.pause.until_ms and self.pause.expire(steady_ms):
            self.blocked.resume_paused()
        self.replication.begin_turn(steady_ms)
        self.blocked.wake_due(steady_ms)
        if self.blocked_on_keys.retries:
            self.blocked_on_keys.retry_due()
        if self.blocked_on_keys.ready:
            self.blocked_on_keys.serve()
        if self.runnable or self.busy:
            self._go_on()

    def _go_on(self) -> None:
        """Give everybody with commands left over a share of this turn, as far as there is time for it."""
        self.busy = set(self.runnable)
        clock_ns = self.timer.clock_ns
        until_ns = clock_ns() + LEFT_OVER_NS
        for _ in range(len(self.runnable)):
            self.run_pending(self.runnable.popitem(last=False)[0])
            if clock_ns() > until_ns:
                return

    @property
    def wants_turn(self) -> bool:
        """Whether there is work that waits for no client: the next turn need not wait either."""
        return (
            bool(self.runnable or self.blocked_on_keys.ready or self.eviction.is_evicting)
            or self.replication.wants_turn
            or self.scripts.suspension.wants_turn
            or self.active_expiry.is_behind
        )

    @property
    def is_saving(self) -> bool:
        """Whether all data are being written to disk, a slice whenever this server has had its turns."""
        return self.rdb.in_progress_since is not None or self.aof.rewriting_since is not None

    def receive(self, session: Session, data: bytes) -> None:
        """Bytes came from a client: run the commands they complete, up to the client's share of the turn."""
        self.receive_all([(session, data)])

    def receive_all(self, received: Iterable[tuple[Session, bytes]]) -> None:
        """Bytes came from some clients: what each sent is taken apart before anything of it is run.

        With a limit to their memory each is done with before the next: who takes too much then goes at once.
        The commonest read, one short command, does not go by way of `feed`: a GET is a fiftieth cheaper so.
        """
        statistics, steady_ms, credit = (
            self.statistics,
            self.keyspace.steady_ms,
            self.client_limits.credit_bytes,
        )
        is_limited, reads, input_bytes = bool(self.client_eviction.limit), 0, 0
        large_bytes, short_bytes = self.command_logs.request_bytes, self.command_logs.short_read_bytes
        batch: list[tuple[Session, Sequence[Arguments]]] = []
        for session, data in received:
            if session.closing:
                continue
            session.last_seen_ms = steady_ms
            reads += 1
            size = len(data)
            input_bytes += size
            if (
                session.pending
                or session.read_ahead
                or session.blocked is not None
                or session.out_bytes > credit
                or is_limited
            ) and self._must_wait(session, data):
                self.eviction.kept_bytes += size
                continue
            parser = session.parser
            if size <= short_bytes and parser.at_boundary and (command := parse_short(data)) is not None:
                commands: Sequence[Arguments] = (command,)
            else:
                length = size if parser.at_boundary else size + parser.buffered
                commands = parser.feed(data)
                if length >= large_bytes:
                    self.command_logs.note_requests(session, commands)
                if not parser.at_boundary:
                    self.eviction.kept_bytes += size
                if (
                    len(commands) > COMMANDS_PER_CLIENT_PER_TURN
                    or parser.has_more
                    or parser.error is not None
                ):
                    session.pending.extend(commands)
                    self.run_pending(session)
                    continue
            if commands:
                batch.append((session, commands))
                if is_limited:
                    self._run(batch)
                    batch.clear()
        statistics.reads += reads
        statistics.input_bytes += input_bytes
        self._run(batch)

    def _run(self, batch: Iterable[tuple[Session, Sequence[Arguments]]]) -> None:
        for session in self.dispatcher.execute_all(batch):
            self._after_share(session)

    def _must_wait(self, session: Session, data: bytes) -> bool:
        """Put aside what a client sends while earlier commands of it wait; whether that is so."""
        if self.client_eviction.limit:
            self.client_eviction.arrived(session, data)
            if session.closing:
                return True
        if session.pending or session.read_ahead or session.blocked is not None:
            session.read_ahead += data
            self.client_limits.put_aside.append(session)
            if session.debugs_scripts:
                self.scripts.debugger_input(session)
            return True
        if session.out_bytes > self.client_limits.credit_bytes and not self.client_limits.may_go_on(session):
            session.read_ahead += data
            self.context.run_later(session)
            return True
        return False

    def run_pending(self, session: Session) -> None:
        """Go on with a client's waiting commands, up to its share of a turn."""
        pending = session.pending
        if not self.client_limits.may_go_on(session):
            return  # whoever ends the wait, or sends the rest, calls again
        if self.client_eviction.limit:
            self.client_eviction.touched.add(session)
        if _may_read_on(session):
            part = _next_part(session)
            length = len(part) + session.parser.buffered
            commands = session.parser.feed(part)
            if length >= self.command_logs.request_bytes:
                self.command_logs.note_requests(session, commands)
            pending.extend(commands)
        share = [pending.popleft() for _ in range(min(COMMANDS_PER_CLIENT_PER_TURN, len(pending)))]
        self.dispatcher.execute_all([(session, share)])
        self._after_share(session)

    def _after_share(self, session: Session) -> None:
        """A client has had its share of the turn, or was stopped earlier: see to what else it has sent."""
        if session.closing:
            session.forget_input()
        elif session.has_input:
            self.context.run_later(session)
        elif session.parser.error is not None:
            self._refuse_protocol(session)

    def _refuse_protocol(self, session: Session) -> None:
        """The client broke the protocol: say so and close, once everything before the break is done."""
        error = session.parser.error
        if session.closing or session.blocked is not None:
            return
        if isinstance(error, QueryBufferExceeded):
            self.statistics.clients_that_sent_too_much += 1
            self.context.drop(session, "its unfinished command exceeds client-query-buffer-limit")
            return
        session.send(CommandError(f"ERR Protocol error: {error}".encode("latin-1")))
        session.close_after_reply()

    def _look_at_itself(self) -> None:
        """A few times a second: how fast counters rise, how much memory is used."""
        steady_ms = self.keyspace.steady_ms
        self.statistics.sample(steady_ms, self.dispatcher.commands_processed)
        if steady_ms >= self.client_limits.next_ms:
            self.client_limits.look(steady_ms)
        self.tracking.limit_table()
        self.imported_keys.tidy()

    def _replace_snapshot(self) -> None:
        """Everything was deleted: no snapshot under way is of use any more."""
        self.effects.append(ReplaceSnapshot())
        self.replication.full_syncs.give_up()

    def take_effects(self) -> list[ServerEffect]:
        """What is to be done next, in order: what must be on disk first comes first."""
        effects = self.effects[:]
        self.effects.clear()
        return self.aof.effects() + effects if self.aof.pending else effects

    # --- clients -----------------------------------------------------------------------------------

    def connect(self, address: str, local_address: str) -> Session:
        """A client has connected."""
        self.statistics.connections_received += 1
        session = Session(self, self.context.new_session_id(), address, local_address)
        self.sessions[session.id] = session
        return session

    def disconnect(self, session: Session) -> None:
        """A client is gone; whatever it waited for, watched or was owed is dropped."""
        self.sessions.pop(session.id, None)
        self.blocked.forget(session)
        if session.debugs_scripts:
            self.scripts.debugger_gone(session)
        session.unwatch()
        self.pubsub.forget(session)
        self.tracking.end(session)
        self.replication.forget(session)
        self.stop_monitoring(session)
        self.client_limits.forget(session)
        self.client_eviction.forget(session)
        session.closing = True
        session.forget_input()

    # --- gates -------------------------------------------------------------------------------------

    @property
    def is_primary(self) -> bool:
        return self.gates.is_primary

    @property
    def loading(self) -> bool:
        return self.gates.loading

    @property
    def host(self) -> Host:
        """The process around this server. The runtime sets it."""
        return self.context.host

    @host.setter
    def host(self, host: Host) -> None:
        self.context.host = host

    def begin_loading(self, total_bytes: int = 0) -> None:
        """All data are about to come from files: until `end_loading` few commands may run."""
        self.gates.loading = True
        self.rdb.loading = Loading(self.keyspace.now_ms // 1000, total_bytes)

    def note_loaded(self, size: int) -> None:
        """So many bytes more of the files are loaded."""
        if self.rdb.loading is not None:
            self.rdb.loading.loaded_bytes += size

    def end_loading(self) -> None:
        """The data are there, or will not be."""
        self.gates.loading = False
        self.rdb.loading = None
        self.suspension_ended()

    def suspension_ended(self) -> None:
        """What held everybody up is over: a command, or loading."""
        if self.replication.primary_link is not None:
            self.replication.primary_link.catch_up()

    def count_error(self, error: CommandError) -> None:
        """For INFO errorstats. Scripts can make up any number of codes, so theirs are limited."""
        code, counts = error.code, self.error_counts
        if error.is_from_script:
            if b" " not in error.text[: LONGEST_ERROR_CODE + 1]:
                code = "ERR"
            if len(counts) >= MOST_ERROR_CODES and code not in counts:
                code = "ERRORSTATS_OVERFLOW"
        counts[code] += 1

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self.statistics.reset()
        self.acl.reset_statistics()
        self.aof.reset()
        self.replication.reset_statistics()
        self.error_counts.clear()
        self.keyspace.reset_statistics()
        self.dispatcher.reset_statistics()

    # --- MONITOR ------------------------------------------------------------------------------------

    def show_to_monitors(self, session: Session, argv: Arguments) -> None:
        """Send a command about to run to every client that watches."""
        line = monitor_line(session, argv)
        for monitor in self.monitors:
            monitor.send(Status(line))

    def stop_monitoring(self, session: Session) -> None:
        """Nothing more is shown to this client."""
        if session in self.monitors:
            self.monitors.remove(session)
            self.gates.has_monitors = bool(self.monitors)

    # --- role and cluster ----------------------------------------------------------------------------

    @property
    def role_name(self) -> bytes:
        """`master` or `replica`, as HELLO says it."""
        return b"master" if self.is_primary else b"replica"

    def become_primary(self) -> None:
        """Stop following another node."""
        roles.become_primary(self)

    def follow_primary(self, host: str, port: int) -> None:
        """Replicate from another node."""
        roles.follow_primary(self, host, port)

    def replication_progress(self) -> ReplicationProgress:
        """How far the data stream of this node is, for the cluster machine."""
        return self.replication.progress()


def _may_read_on(session: Session) -> bool:
    """Whether to take apart more of what a client sent: there is nothing to run, or too little for a turn.

    The second has what came in several reads while it waited run like what came in one. An AUTH among the
    commands changes how those behind it are read, so there it has to run first.
    """
    if not session.pending:
        return session.has_input
    if session.parser.restricted or session.parser.has_more:
        return False
    return bool(session.read_ahead) and len(session.pending) < COMMANDS_PER_CLIENT_PER_TURN


def _next_part(session: Session) -> bytes:
    """What the parser gets next of what was read ahead: nothing while it has more of what it got before."""
    parser = session.parser
    if parser.has_more:
        return b""
    size = max(PARSED_AT_ONCE, min(parser.lacking, READ_ON_BYTES))
    part = bytes(session.read_ahead[:size])
    del session.read_ahead[:size]
    return part

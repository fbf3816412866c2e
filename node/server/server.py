"""Creates and connects the parts of a server, and runs their work at the start of each turn.

The package docstring explains how a runtime drives a `Server`. A command's path starts in `client_input.py`,
and `job_table.py` lists the work between commands.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property, partial
from random import Random
from typing import TYPE_CHECKING, cast

from shoal.cluster.state.handoff_state import HANDOFFS_FIELD
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.replies import Reply
from shoal.node.server.apply_config import (
    register_client_hooks,
    register_data_hooks,
    register_monitoring_hooks,
)
from shoal.node.server.client_input import ClientInput
from shoal.node.server.clients import nacks
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.clients.client_limits import ClientLimits
from shoal.node.server.clients.failed_proxies import FailedProxies
from shoal.node.server.clients.postponed import PostponedCommands
from shoal.node.server.clients.replies import Replies
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.cluster.doubt_log import DoubtLog
from shoal.node.server.cluster.import_replies import ImportReplies
from shoal.node.server.cluster.imported_keys import ImportedKeys
from shoal.node.server.cluster.migrate import KeysInFlight
from shoal.node.server.cluster.scan_tickets import ScanTickets
from shoal.node.server.conditions.reporting import ConditionLog
from shoal.node.server.config.config import Config
from shoal.node.server.config.extensions import add_subscribers
from shoal.node.server.dispatch import Dispatcher
from shoal.node.server.emulating_runner import EmulatingRunner
from shoal.node.server.emulation.order import ReplyOrder
from shoal.node.server.gate_checks import GateChecks
from shoal.node.server.gate_table import GATES
from shoal.node.server.job_table import list_jobs
from shoal.node.server.jobs.active_expiry import ActiveExpiry
from shoal.node.server.jobs.eviction import Eviction
from shoal.node.server.jobs.memory_usage import MemoryUsage
from shoal.node.server.jobs.pop_returns import PopReturns
from shoal.node.server.jobs.schedule import Schedule
from shoal.node.server.jobs.stepping import Stepping
from shoal.node.server.jobs.timers import Timers
from shoal.node.server.monitoring.command_logs import CommandLogs
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.monitoring.latency import LatencyMonitor
from shoal.node.server.monitoring.monitor import Monitors
from shoal.node.server.monitoring.traffic import Traffic
from shoal.node.server.obligations import Obligations
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.persistence.rdb_state import AfterFlushAll, RdbState
from shoal.node.server.replay import Replay
from shoal.node.server.replication import open_slot_encoding
from shoal.node.server.replication.failover import FailoverState
from shoal.node.server.replication.replication import Replication
from shoal.node.server.runner import CommandRunner
from shoal.node.server.scripting.calls import ScriptCalls
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.scripting.suspension import Suspension
from shoal.node.server.sentinel_port import SentinelPort
from shoal.node.server.server_session import (
    ReplaySession,
    ScriptSession,
    ServerSession,
    TimerSession,
)
from shoal.node.server.state.active_clients import ties_of
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import ReplaceSnapshot, ServerEffect
from shoal.node.server.state.host import Host
from shoal.node.server.state.session import Session
from shoal.node.server.writes.pop_log import PopLog, leave_pops_to_python
from shoal.node.server.writes.propagation import Propagation
from shoal.node.server.writes.replication_stream import ReplicationStream

if IS_COMPILED:
    from shoal.node.server.native.client_input import NativeInput

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.server.native.blocked_clients import BlockedClients
    from shoal.node.server.native.blocked_on_keys import BlockedOnKeys
    from shoal.node.server.native.pubsub import PubSub
else:
    from shoal.node.server.clients.blocked_clients import BlockedClients
    from shoal.node.server.clients.blocked_on_keys import BlockedOnKeys
    from shoal.node.server.clients.pubsub import PubSub

if TYPE_CHECKING:
    from shoal.cluster.reports import LinkBuffer
    from shoal.node.server.cluster.cluster_mode import ClusterMode
    from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations
    from shoal.node.server.cluster.shard_queries.coordinator import ShardQueries
    from shoal.node.server.cluster.shared_state.shared_state import SharedState
    from shoal.node.server.durable.durable_mode import DurableMode
    from shoal.node.server.plain.plain_port import PlainPort


class Server:
    """One node without its I/O. The runtime and command handlers reach all parts through it."""

    shared_state: SharedState
    """Exists only with `cluster-enabled yes`."""
    link_buffer: Callable[[int], LinkBuffer]
    """Describes the send buffer of a bus link. Exists once the node has joined its cluster."""

    def __init__(
        self, config: Config, rng: Random, clock_ns: Callable[[], int], *, now_ms: int, run_id: str
    ) -> None:
        self.config = config
        self.rng = rng
        self.run_id = run_id
        self.started_ms = now_ms
        self.context = context = ServerContext(config, GATES, rng, clock_ns, now_ms)
        self.keyspace = context.keyspace
        self.encoding_limits = context.encoding_limits
        self.gates = context.gates
        self.arbiter = context.arbiter
        self.pause = context.gates.pause
        self.statistics = context.statistics
        self.sessions = context.sessions
        self.runnable = context.runnable
        self.effects = context.effects
        self.outgoing = context.outgoing
        self.closing = context.closing
        self.cluster: ClusterMode | None = None
        self.slot_migrations: SlotMigrations | None = None
        self.shard_queries: ShardQueries | None = None
        self.durable: DurableMode | None = None
        self.cron_is_paused = False
        """Set by DEBUG PAUSE-CRON, for tests."""
        self.table = CommandTable(config.renamed_commands, emulates=bool(config.emulate))
        if self.gates.emulation is not None:
            self.table.order_replies(ReplyOrder(self.gates.emulation.release, context.rng))
        if config.at_least_once_pops:
            leave_pops_to_python(self.table)  # compiled code would not record the popped elements
        self._create_client_parts(context)
        self._create_write_path(context)
        self._create_command_sources(context)
        if config.cluster_enabled:
            self._create_shared_state()
        self.plain_ports: list[PlainPort] = []
        """Empty until the plain port opens."""
        self._condition_log = ConditionLog(self)
        self.jobs = Schedule(self.gates, list_jobs(self, self._tick))
        self._queues = (
            self.runnable,
            self.blocked_on_keys.ready,
            self.stepping.sessions,
            self.import_replies.held,
            self.arbiter.requests,
        )
        """Never replaced. While one of them is not empty, the next turn has work."""
        add_subscribers(self.keyspace)  # the indexes and key observers that plug-ins have declared
        config.on_change(["cluster-plain-port", "cluster-plain-tls-port"], self.prepare_plain_port)
        self.prepare_plain_port()
        register_monitoring_hooks(context, self.command_logs, self.timer)
        register_data_hooks(context, self.replication.stream, self.eviction, self.aof)
        register_client_hooks(
            context, self.acl, self.client_limits, self.client_eviction, self.pubsub, self.tracking
        )

    # --- wiring: a part takes earlier parts as arguments, and reaches later ones by callback -------

    def _create_client_parts(self, context: ServerContext) -> None:
        """Create the parts for monitoring, permissions, limits, Pub/Sub, tracking, replies and blocking."""
        self.latency = LatencyMonitor()
        self.command_logs = CommandLogs(context, self.table)
        self.traffic = Traffic(context, self.table)
        self.timer = CommandTimer(context, self.command_logs, self.latency, self.traffic.meter)
        self.monitors = Monitors(context.gates)
        self.acl = AccessControl(context)
        self.client_eviction = ClientEviction(context)
        self.client_limits = ClientLimits(context, self.acl.default, self.client_eviction, self.monitors)
        self.pubsub = PubSub(self.client_eviction)
        self.sentinel_pubsub = PubSub(self.client_eviction)
        self.tracking = Tracking(context, self.client_eviction)
        self.replies = Replies(context, self.command_logs, self.tracking, self.pubsub, self._log_stray_reply)
        self.blocked = BlockedClients(context, self.replies, self.run_pending)
        self.postponed = PostponedCommands(context, self.blocked)
        self.failed_proxies = FailedProxies(context)  # closes the connections from proxies that hang

    def _create_write_path(self, context: ServerContext) -> None:
        """Create the parts that run a command and take its changes to the replicas and the disk."""
        self.rdb = RdbState(context)
        self.aof = AofState(context, self.blocked)
        self.propagation = propagation = Propagation(self.aof, ReplicationStream(context))
        self.keyspace.observers.add(propagation)
        self.keyspace.observers.add(AfterFlushAll(self._replace_snapshot))
        self.pop_log = PopLog(context, propagation, self.aof)  # keeps popped elements until they are received
        self.keyspace.observers.add(self.pop_log)
        self.active_expiry = ActiveExpiry(context, propagation, self.timer)
        self.blocked_on_keys = BlockedOnKeys(context, self.blocked, propagation.propagate_each, self.acl)
        runner = EmulatingRunner if context.gates.emulation else CommandRunner
        self.runner = runner(
            context, self.timer, propagation, self.replies, self.blocked_on_keys, self.monitors
        )
        self.stepping = Stepping(context, self.blocked, self.runner)  # runs long commands in time slices
        # The first two are the source's side of MIGRATE, and the other two are the target's.
        self.doubt_log = DoubtLog(context, propagation, self.aof)
        self.keys_in_flight = KeysInFlight(
            context, self.runner, self.blocked, self.blocked_on_keys, self.doubt_log
        )
        self.imported_keys = ImportedKeys(context)
        self.import_replies = ImportReplies(context)

    def _create_command_sources(self, context: ServerContext) -> None:
        """Create the parts that feed commands to the runner: replay, scripts, timers and clients."""
        table = self.table
        runner = self.runner
        self.suspension = Suspension(context, table, runner, self.tracking, self._catch_up_with_primary)
        self.replay = Replay(self.keyspace, table, runner, self.suspension, partial(ReplaySession, self))
        self.replication = Replication(
            context,
            self.propagation.stream,
            self.rdb,
            self.aof,
            self.blocked,
            self.replay,
            on_demotion=self._step_down,
            on_full_sync=self._copy_cluster_state,
        )
        self.obligations = Obligations(context, self.replication, self.aof, self.import_replies.held)
        self.gates.count_good_replicas = self.replication.stream.count_good_replicas

        calls = ScriptCalls(context, ScriptSession(self), table, runner, self.acl, self.tracking)
        self.scripts = Scripts(context, calls, self.suspension, self.timer)

        self.memory = MemoryUsage(context, self.replication.stream, self.aof)
        self.eviction = Eviction(context, self.propagation, self.timer)
        checks = GateChecks(context, self.acl, self.scripts, self.eviction, self.tracking, self.blocked)
        self._checks = checks
        self.stepping.admits = checks.admits  # a long command passes the checks again before it writes
        self.timers = Timers(context, TimerSession(self), table, checks.admits, runner, self.blocked)
        self.pop_returns = PopReturns(context, self.pop_log, self.timers)  # undoes the pops of lost clients
        self.dispatcher = Dispatcher(context, table, checks, runner, self.client_limits, self.suspension)
        self.input = ClientInput(
            context,
            self.dispatcher,
            self.client_limits,
            self.client_eviction,
            self.command_logs,
            self.scripts,
            self.pop_log,
        )
        self.native_input = native = NativeInput(self) if IS_COMPILED else None
        if native is not None:
            self.input.execute_share = native.execute_share
            self.replay.compiled = native.replay
            calls.compiled = native.scripts
            self.replay.in_place = native.replay_in_place
        receiver = native or self.input
        self.receive = receiver.receive
        self.receive_all = receiver.receive_all

    def _create_shared_state(self) -> None:
        """Create the one part of cluster mode that acts before loading. `cluster_wiring.py` adds the rest."""
        from shoal.node.server.cluster.shared_state.shared_state import SharedState

        self.shared_state = SharedState(
            self.context, self.acl, self.scripts.functions, self.propagation, self.blocked
        )

    def _step_down(self) -> None:
        """Tell the parts that this node has been demoted, so that they end what only a primary may do."""
        if self.cluster is not None:
            self.scripts.step_down()  # ends a client's suspended script
        if self.durable is not None:
            self.durable.step_down()  # closes the clients whose replies are unconfirmed
        self.keys_in_flight.release_all()  # a running MIGRATE no longer deletes its keys
        self.import_replies.step_down()  # the source of a MIGRATE gets no reply, and so keeps its keys
        self.pop_log.step_down()  # only the new primary can acknowledge a pop now

    def _copy_cluster_state(self, auxiliary: Mapping[bytes, bytes]) -> None:
        """After a full sync, adopt the state that came with the keys, from the snapshot's auxiliary fields.

        That is durable mode's position, unreceived pops, keys that MIGRATE may have copied, the dataset's
        origin, and slot migrations. The proxies' links are closed: the sync may have dropped their writes.
        """
        history = self.replication.history
        old_initial_replid = history.initial_replid
        self.context.records.load(auxiliary)
        nacks.end_links(self.context)
        if self.cluster is not None and self.slot_migrations is not None:
            self.cluster.dataset_copied(is_related=old_initial_replid == history.initial_replid)
            self.cluster.open_slots_copied(auxiliary.get(open_slot_encoding.FIELD, b""))
            self.slot_migrations.journal.copy(auxiliary.get(HANDOFFS_FIELD, b""))

    def _log_stray_reply(self, session: Session, entry: CommandEntry | None, reply: Reply) -> None:
        """Log that a replica's command has a reply, which would corrupt its replication stream."""
        self.replication.psync_server.log_stray_reply(session, entry, reply)

    # --- turns -------------------------------------------------------------------------------------

    def begin_turn(self, now_ms: int, steady_ms: int | None = None) -> bool:
        """Set the time, and run the jobs that are due. Returns whether there were any.

        `now_ms` is Unix time and `steady_ms` is monotonic. Without `steady_ms`, `now_ms` serves as both.
        """
        keyspace = self.keyspace
        keyspace.now_ms = now_ms
        steady_ms = now_ms if steady_ms is None else steady_ms
        if steady_ms != keyspace.steady_ms:  # keys accessed in the same millisecond share one int object
            keyspace.steady_ms = steady_ms
        self.statistics.turns += 1
        if self.input.busy:  # the clients not to read in the last turn; `run_left_over` lists them again
            self.input.busy = set()
        return self.jobs.run_due(steady_ms)

    @property
    def wants_turn(self) -> bool:
        """Whether a job is overdue, so that the next turn should start without waiting for input."""
        steady_ms = self.keyspace.steady_ms
        return self.jobs.next_ms(steady_ms) < steady_ms

    @property
    def has_work_for_full_turn(self) -> bool:
        """Whether a command has left more than its writes and replies, or a client waits for its turn.

        If not, the compiled event loop may end the turn by itself, without Python's bookkeeping.
        """
        leftovers = self.effects or self.tracking.to_broadcast or self.client_eviction.touched
        return bool(leftovers) or any(self._queues)

    @property
    def awaits_acknowledgments(self) -> bool:
        """Whether FAILOVER, a migration or durable mode needs each REPLCONF ACK to run in Python."""
        # No ACK may count while a file still vouches for an AOF that lacks a write (the boot note).
        if self.replication.markers.has_wrong_note:
            return True
        is_migrating = self.slot_migrations is not None and self.slot_migrations.has_work
        return is_migrating or self.replication.failover.state is FailoverState.WAITING

    @property
    def needs_ticks(self) -> bool:
        """Whether something is pending that only periodic work would notice, or bring to an end.

        If not, an idle node may tick only once a second (`runtime/idle_mode.py`).
        """
        gates = self.gates
        aof = self.aof
        config = self.config
        link = self.replication.primary_link
        replicas = self.replication.stream.attached
        cluster = self.cluster
        return bool(
            (gates.loading or gates.is_script_suspended or gates.pause.until_ms or self.cron_is_paused)
            or (gates.aof_error or not gates.last_save_ok or gates.durability_problem or gates.cannot_confirm)
            or (self.arbiter.has_work or aof.unwritten_bytes)
            or (aof.is_recording and aof.synced != aof.appended and config.appendfsync == "everysec")
            or (link is not None and not link.is_connected)
            or not all(replica.is_caught_up for replica in replicas)
            or (self.context.awaiting_confirmation or gates.exported_slots or gates.paused_slots)
            or (config.timeout and len(self.sessions) > len(replicas))
            or (self.timers.needs_ticks or self.active_expiry.needs_ticks or self.traffic.meter.profile)
            or (cluster is not None and cluster.save_error)
        )

    def _tick(self) -> None:
        """Do the periodic work of all parts, such as sampling statistics and checking timeouts."""
        steady_ms = self.keyspace.steady_ms
        self.statistics.sample(steady_ms)
        if steady_ms >= self.client_limits.next_ms:
            self.client_limits.tick(steady_ms)  # closes idle clients, and those above their soft limit
        self.tracking.limit_table()  # enforces `tracking-table-max-keys`
        self.imported_keys.tick()  # forgets which keys MIGRATE has brought into slots that are closed now
        self.traffic.tick()  # updates rates, ends a HOTKEYS profile and clears the counters of lost slots
        self.memory.tick()  # records the peak
        self.context.active_clients.tick()  # drops idle clients from the set that INFO visits
        self.replication.tick(steady_ms)
        self._condition_log.tick(steady_ms)  # logs what keeps the node from full service, such as a full disk
        if self.cluster is not None:
            self.follow_cluster()

    def _replace_snapshot(self) -> None:
        """After FLUSHALL, abort the snapshots in progress, and save a new one if there are save points."""
        self.effects.append(ReplaceSnapshot())
        self.arbiter.make_way(DatasetJob.FLUSHALL)

    def take_effects(self) -> list[ServerEffect]:
        """Remove and return the pending effects, in order. Those of the AOF come first."""
        effects = self.effects[:]
        self.effects.clear()
        return self.aof.effects() + effects if self.aof.pending else effects

    # --- clients -----------------------------------------------------------------------------------

    @cached_property
    def sentinel_port(self) -> SentinelPort:
        return SentinelPort(self.context, self.table, self.acl, self.runner)

    @cached_property
    def plain_port(self) -> PlainPort:
        """The proxy that lets clients without cluster support use the whole cluster. Created on first use."""
        from shoal.node.server.plain.plain_port import PlainPort  # most nodes never need it

        parts = self.dispatcher, self._checks, self.runner, self.acl, self.blocked
        port = PlainPort(self.context, *parts, PubSub(self.client_eviction))
        self.plain_ports.append(port)
        if self.native_input is not None:
            self.native_input.forward_to(self.acl, port.forwarding)
        return port

    def prepare_plain_port(self) -> None:
        """Create the plain port if it is configured. An import at its first client could stall or fail."""
        if self.config.cluster_plain_port or self.config.cluster_plain_tls_port:
            self.plain_port.forwarding.follow_cluster()

    @cached_property
    def scan_tickets(self) -> ScanTickets:
        return ScanTickets(self.rng)

    def follow_cluster(self) -> None:
        """Update the parts that depend on the cluster's topology."""
        self.shared_state.follow_cluster()
        self.failed_proxies.follow_cluster()  # closes the connections from proxies that have failed
        self.doubt_log.forget_lost_slots()  # drops its records of unanswered MIGRATEs in those slots
        for port in self.plain_ports:
            port.forwarding.follow_cluster()  # updates the proxy's routes

    def connect(
        self, address: str, local_address: str, kind: type[ServerSession] = ServerSession
    ) -> ServerSession:
        """Create the session of a new connection. `kind` depends on the port."""
        self.statistics.connections_received += 1
        session = kind(self, self.context.new_session_id(), address, local_address)
        self.sessions[session.id] = session
        if self.durable is not None:
            session.skips_confirmation = True  # it has seen no data, so its output need not wait for replicas
        self.client_limits.add(session)
        return session

    def all_clients(self) -> list[Session]:
        """All clients, including the primary link while it is up."""
        primary_link = self.replication.primary_link
        primary = [primary_link.session] if primary_link is not None and primary_link.is_connected else []
        return [*self.sessions.values(), *primary]

    def run_pending(self, session: Session) -> None:
        """Run the commands that a client has left over, up to its share of a turn."""
        self.input.run_pending(session)

    def is_at_rest(self, session: Session) -> bool:
        """Whether a client has nothing left to do, and `disconnect` would concern no other client or job."""
        return not (any(ties_of(session)) or session in self.monitors.sessions)

    def disconnect(self, session: Session) -> None:
        """Release everything that a closed connection held."""
        if session.upstream is not None:  # no client, but our proxy's connection to a primary
            session.upstream.close("the connection was lost")
            return
        self.sessions.pop(session.id, None)
        if session.forwarding is not None:
            session.forwarding.end()
        if session.blocked is not None:
            self.blocked.forget(session)
        if session.debugs_scripts:
            self.scripts.debugger_gone(session)
        if session.watched:
            session.unwatch()
        if session.unreceived_pops is not None:
            self.pop_log.abandon(session)  # the elements that it may not have received are pushed back
        if session.subscriptions is not None:
            cast(ServerSession, session).pubsub.forget(session)
        if session.tracker is not None:
            self.tracking.end(session)
        self.replication.psync_server.forget(session)
        self.monitors.remove(session)
        self.client_limits.forget(session)
        self.client_eviction.forget(session)
        self.context.active_clients.sessions.discard(session)
        session.closing = True
        session.forget_input()

    # --- state -------------------------------------------------------------------------------------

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
        """Refuse most commands until `end_loading`."""
        self.rdb.begin_loading(total_bytes)

    def end_loading(self) -> None:
        """Accept commands again, whether or not loading succeeded."""
        self.rdb.end_loading()
        self._catch_up_with_primary()

    def _catch_up_with_primary(self) -> None:
        """Apply what the primary sent during a suspended script or during loading."""
        if self.replication.primary_link is not None:
            self.replication.primary_link.catch_up()

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self.statistics.reset()
        self.acl.reset_statistics()
        self.aof.reset()
        self.replication.psync_server.reset_statistics()
        self.keyspace.reset_statistics()
        self.dispatcher.reset_statistics()
        self.traffic.reset_statistics()

    # --- role --------------------------------------------------------------------------------------

    @property
    def role_name(self) -> bytes:
        """The role as HELLO reports it."""
        return b"master" if self.is_primary else b"replica"

    def become_primary(self) -> None:
        """Stop replicating."""
        self.replication.become_primary()

    def follow_primary(self, host: str, port: int) -> None:
        """Replicate from another node."""
        self.replication.follow_primary(host, port)

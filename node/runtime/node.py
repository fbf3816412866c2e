"""A running node: connects the server to its sockets and files, and performs the server's effects.

The server does no I/O. It queues effects, such as `AppendToAof` (see `node/server/state/effects.py`). Each
turn of the `Reactor` runs commands, performs effects, and replies. Effects run in order, on this thread,
before any reply of the turn is sent. That order is what puts a write or a vote on disk before it is
acknowledged.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, cast

import trio

from shoal.cluster.effects import (
    CloseLink,
    Connect,
    DeliverPublish,
    LogLine,
    PersistConfig,
    ReplicateOpenSlots,
    Send,
    TopologyChanged,
)
from shoal.cluster.events import PublishToCluster
from shoal.node.runtime.apply_config import register_node_hooks, register_tls_hooks
from shoal.node.runtime.disk.aof import AppendOnlyFile
from shoal.node.runtime.disk.disk_monitor import DiskMonitor
from shoal.node.runtime.disk.disk_sync_io import DiskSyncIo
from shoal.node.runtime.disk.kept_copies import KeptCopies
from shoal.node.runtime.disk.loading import load_at_startup, reload_aof, reload_rdb
from shoal.node.runtime.disk.rdb_saver import RdbSaver
from shoal.node.runtime.disk.snapshot_file import SnapshotFile
from shoal.node.runtime.idle_mode import IdleMode
from shoal.node.runtime.network.client_listeners import ClientListeners
from shoal.node.runtime.network.migrate_connections import MigrateConnections
from shoal.node.runtime.network.primary_connection import PrimaryConnection
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.resolver import Resolver
from shoal.node.runtime.network.shared_port.request import primary_endpoint_request, sharing_request
from shoal.node.runtime.network.sockets import Sockets
from shoal.node.runtime.network.tls.certificates import Certificates
from shoal.node.runtime.network.tls.clients import TlsClients
from shoal.node.runtime.periodic import Periodic
from shoal.node.runtime.process import systemd
from shoal.node.runtime.process.defragmentation import Defragmenter
from shoal.node.runtime.process.fatal_errors import GuardedNursery
from shoal.node.runtime.process.log import Log
from shoal.node.runtime.process.oom_score import OomScore
from shoal.node.runtime.process.trimming import Trimmer
from shoal.node.runtime.shutdown import ShutdownSequence
from shoal.node.runtime.system import SYSTEM, System
from shoal.node.server.config.directive_types import DirectiveError
from shoal.node.server.server import Server
from shoal.node.server.state.arbiter import DatasetJob, Request
from shoal.node.server.state.effects import (
    AbortShutdown,
    AbortSnapshot,
    AppendToAof,
    CancelSnapshot,
    ClosePrimaryLink,
    CloseSession,
    CloseSnapshot,
    CloseUpstream,
    FsyncAof,
    KeepDataset,
    MigrateKeys,
    OpenPrimaryLink,
    OpenUpstream,
    PeerTaskEffect,
    ReadSnapshot,
    ReplaceSnapshot,
    RestartAof,
    RoleChanged,
    SendToPrimary,
    ServerEffect,
    Shutdown,
)
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.cluster.state.saved import SavedConfig
    from shoal.node.runtime.cluster_driver import ClusterDriver
    from shoal.node.runtime.disk.boot_note import BootNote
    from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
    from shoal.node.runtime.network.cluster_bus import Bus
    from shoal.node.runtime.network.shared_port.shared_port import SharedPort
    from shoal.node.runtime.network.upstream_connector import UpstreamConnector
    from shoal.node.runtime.peer_task_driver import PeerTaskDriver

CRON_SECONDS = 0.1
IDLE_CRON_SECONDS = 1.05
"""In a cluster, the tick of the state machine comes a little earlier, and both share one wake-up."""
ROUTINE_EFFECTS = frozenset({Send, SendToPrimary, PublishToCluster, DeliverPublish})
"""The effects that even a quiescent node has."""
CLUSTER_EFFECTS = frozenset({CloseLink, Connect, LogLine, PersistConfig, TopologyChanged})
"""The effects that end quiescence, but leave the node idle (see idle_mode.py)."""


class NodeRuntime:
    """Owns the tasks of one server process. A cluster node runs the subclass in `cluster_node.py`."""

    reactor: Reactor
    migrations: MigrateConnections
    primary_connection: PrimaryConnection
    nursery: trio.Nursery

    # Only a cluster node has these parts, and the effects that they perform.
    bus: Bus
    cluster_driver: ClusterDriver
    peer_task_driver: PeerTaskDriver
    upstream_connector: UpstreamConnector

    def __init__(
        self,
        server: Server,
        log: Log,
        append_only: AppendOnlyFile,
        system: System = SYSTEM,
    ) -> None:
        self.server = server
        self.system = system
        self.log = log
        self.append_only = append_only
        self.aof_appender = append_only.appender
        self.snapshots = RdbSaver(server, log, append_only.directory.disk)
        # Saves and reads the RDB file of a full sync that is not diskless.
        self.sync_files = DiskSyncIo(
            server, log, self.snapshots, append_only.directory.disk, self._start_task
        )
        self.kept_copies = KeptCopies(server, log, append_only.directory.disk, self._start_task)
        """Saves a dataset to a file of its own before it is deleted, if it may be the last copy."""
        self._disk_monitor = DiskMonitor(server, append_only.directory.disk, self._start_task)
        self.shutdown = ShutdownSequence(
            server, log, self.snapshots, self.aof_appender, self.stop, self._start_task
        )
        self.oom_score = OomScore(server.config, log)
        self.exit_status = 0
        self._has_stopped = False
        self.idle_mode = IdleMode(server, system, self._has_periodic_work, self._end_idle_mode)
        self._cron = Periodic(self._run_cron())
        self._last_cron_ms = 0
        self.config_saves: NodesFileSaves | None = None
        """None outside cluster mode."""
        self._boot_note: BootNote | None = None
        """In durable mode, keeps a file (the *note*) that tells a restart that the AOF has every confirmed
        write. While a wrong note cannot be deleted, the node confirms none. None outside cluster mode."""

    async def run(self, sockets: Sockets, certificates: Certificates, saved: SavedConfig | None) -> int:
        """Load the dataset, then serve until shutdown. Return the exit status.

        Clients can connect during loading. Raises LoadingFailed or RdbError if the files are damaged.
        `saved` is the parsed nodes.conf, if there is one. An *embedded* node was started by `shoal.Server` or
        `shoal.Cluster`, and also serves the control channel of that process, its owner.
        """
        trio.socket.set_custom_hostname_resolver(Resolver())
        if is_embedded := "SHOAL_EMBEDDED" in os.environ:
            from shoal.node.runtime.embedded import ControlChannel, exit_with_owner
            from shoal.node.runtime.embedded_clock import EmbeddedClock

            exit_with_owner()
        self.server.begin_loading()
        async with trio.open_nursery() as unguarded:
            # An unexpected error in any task of this nursery ends the process at once, without unwinding.
            self.nursery = nursery = cast(trio.Nursery, GuardedNursery(unguarded, self.server.context.stop))
            self.reactor = Reactor(self.server, self, nursery)
            owner_clock = EmbeddedClock(self.reactor) if is_embedded else None
            self.migrations = MigrateConnections(self.server, self.reactor, nursery, certificates)
            self.primary_connection = PrimaryConnection(self.server, self.reactor, nursery, certificates)
            self.append_only.run_with(nursery.start_soon)  # for its fsyncs and rewrites
            tls = TlsClients(self.reactor, certificates, self.log)
            self.listeners = ClientListeners(self.reactor, sockets, tls)
            register_node_hooks(self.server, self.log, self.append_only, self.listeners, self.oom_score)
            register_tls_hooks(self.server, self.log, certificates)
            nursery.start_soon(certificates.watch_files)  # reloads them when they change
            nursery.start_soon(self.reactor.run)
            self.reactor.start_periodic(self._cron)
            nursery.start_soon(Defragmenter(self.server).run, self.idle_mode)
            nursery.start_soon(self.shutdown.handle_signals, self._wake_cron)
            nursery.start_soon(self._exit_despite_hung_disk)
            if sockets.http:
                self._serve_http(sockets.http)
            self.log.notice("Server initialized")
            systemd.report(self.server.config.supervised, systemd.LOADING)
            self._before_loading(certificates, saved)
            shared_port = await self._share_port(tls)
            await load_at_startup(self.server, self.log, self.append_only, saved)
            self._after_loading(sockets, certificates, saved)
            self.server.end_loading()
            for kind in sockets.kinds:
                self.log.notice(f"Ready to accept connections {kind}")
            systemd.report(self.server.config.supervised, systemd.READY)
            if owner_clock is not None:
                await self._join_primary_endpoint(tls)
                await ControlChannel(
                    self.server,
                    self.reactor,
                    self._simulate_partition,
                    self.primary_connection,
                    shared_port,
                    owner_clock,
                ).run()
        return self.exit_status

    async def _exit_despite_hung_disk(self) -> None:
        """End the process after `stop` if the disk hangs, because trio would wait for the blocked threads."""
        try:
            await trio.sleep_forever()
        finally:
            if self.server.context.disk_watch.is_hung:
                os._exit(self.exit_status if self._has_stopped else 1)

    def _before_loading(self, certificates: Certificates, saved: SavedConfig | None) -> None:
        """Start what the first client and loading depend on. A standalone node has nothing of that kind."""

    def _after_loading(self, sockets: Sockets, certificates: Certificates, saved: SavedConfig | None) -> None:
        """Connect to the other nodes. For a standalone node, that is the primary in `replicaof`."""
        if self.server.config.replicaof is not None:
            self.server.follow_primary(*self.server.config.replicaof)

    def _simulate_partition(self, node_ids: Collection[str]) -> None:
        """Cut the links to these members of the cluster. A standalone node has none."""

    async def _share_port(self, tls: TlsClients) -> SharedPort | None:
        """Join the proxy port that all nodes of a local cluster share, if the environment asks for it."""
        if (request := sharing_request()) is None:
            return None
        from shoal.node.runtime.network.shared_port.shared_port import SharedPort  # only for local clusters

        shared_port = SharedPort(request, self.reactor, tls, self.log)
        await shared_port.start()
        return shared_port

    async def _join_primary_endpoint(self, tls: TlsClients) -> None:
        """Join the port on which only the primary accepts, if the environment asks for it."""
        if request := primary_endpoint_request():
            from shoal.node.runtime.network.shared_port.primary_endpoint import serve_primary_endpoint

            await serve_primary_endpoint(request, self.reactor, tls, self.log)

    def _serve_http(self, listening: list[socket.socket]) -> None:
        from shoal.node.runtime.http.routes import build_http_server  # most nodes never need it

        http = build_http_server(self.server, self.log)
        for sock in listening:
            self.nursery.start_soon(http.serve, sock)

    def finish_turn(self) -> None:
        """Finish a turn that started outside the reactor."""
        self.reactor.finish_turn()

    # --- effects -----------------------------------------------------------------------------------

    def perform_effects(self) -> None:
        """Perform all queued effects in order, including those queued along the way.

        Then start the jobs that the arbiter admits, and save nodes.conf if that is due. Both may queue more
        effects. If the cluster state machine has handled an event, its next tick is rescheduled.
        """
        server = self.server
        saves = self.config_saves
        while True:
            while server.effects or server.aof.pending:
                self._perform_all(server.take_effects())
            if server.arbiter.requests and self._admit_job():
                continue
            if saves is None or not saves.is_due:
                break
            saves.end_turn()
            if not server.effects:
                break
        if self._boot_note is not None:
            self._boot_note.end_turn()  # deletes a wrong note, or writes a missing one, before any reply
        if self.idle_mode.is_idle:
            self.idle_mode.update()
        cluster = server.cluster
        if cluster is not None and cluster.has_stepped:
            cluster.has_stepped = False
            self.cluster_driver.reschedule(cluster.machine)

    def _perform_all(self, effects: list[ServerEffect]) -> None:
        """Perform effects in order, and report them to the idle mode as activity.

        While a durable save of nodes.conf is pending, `saves.admit` does that save before an effect that
        depends on it. If the save fails, only the safe part of the effect is performed, if any.
        """
        saves = self.config_saves
        for effect in effects:
            if type(effect) in CLUSTER_EFFECTS:
                self.idle_mode.has_cluster_work = True
            elif type(effect) not in ROUTINE_EFFECTS:
                self.idle_mode.was_disturbed = True
            if saves is None or not saves.must_be_durable:
                self._perform(effect)
            elif (admitted := saves.admit(effect)) is not None:
                self._perform(admitted)

    def _perform(self, effect: ServerEffect) -> None:
        """Pass one effect to the part of the runtime that performs it."""
        match effect:
            case SendToPrimary():  # listed first: in durable mode, one confirms each batch of writes
                if self._boot_note is None or self._boot_note.admits(effect):
                    self.primary_connection.send(effect)
            case Send():
                self.bus.send(effect)
            case PublishToCluster() | DeliverPublish() | TopologyChanged() | ReplicateOpenSlots():
                self._apply_to_cluster(effect)  # listed early, because each PUBLISH or SETSLOT has them
            case LogLine(level, text):
                self.log.write(level, text)
            case PersistConfig(fsync, fsync_in_background):
                assert self.config_saves is not None
                self.config_saves.ask(fsync=fsync, in_background=fsync_in_background)
            case Connect():
                self.bus.connect(effect)
            case CloseLink():
                self.bus.close(effect)
            case MigrateKeys():
                if self.config_saves is not None and self.server.config.appendonly:
                    # nodes.conf must show the slot as migrating before the AOF gets the keys' deletions.
                    self.config_saves.save_before_migrate()
                self.migrations.begin(effect)
            case PeerTaskEffect():
                self.peer_task_driver.perform(effect)
            case AppendToAof(data):
                self.append_only.appender.append(data)
            case FsyncAof():
                self.append_only.appender.sync()
            case RestartAof():
                self.append_only.restart()
            case CancelSnapshot():
                self.snapshots.abort()
            case ReplaceSnapshot(is_flushed):
                self.snapshots.replace(is_flushed=is_flushed)
            case KeepDataset():
                self.kept_copies.begin(effect)
            case AbortSnapshot() | ReadSnapshot() | CloseSnapshot():
                self.sync_files.perform(effect)
            case Shutdown():
                self.shutdown.begin(effect)
            case AbortShutdown(waiting):
                self.shutdown.abort(waiting)
            case RoleChanged():
                self.log.is_primary = self.server.is_primary
                with suppress(DirectiveError):  # already logged
                    self.oom_score.apply_config(is_primary=self.server.is_primary)
            case OpenPrimaryLink() | ClosePrimaryLink():
                self.primary_connection.perform(effect)
            case OpenUpstream() | CloseUpstream():
                self.upstream_connector.perform(effect)
            case CloseSession(session):
                self.reactor.close_session(session)
            case _:
                self._apply_to_cluster(effect)

    def _apply_to_cluster(self, effect: ServerEffect) -> None:
        assert self.server.cluster is not None
        self.server.cluster.apply(effect)

    # --- jobs on the whole dataset -----------------------------------------------------------------

    def _admit_job(self) -> bool:
        """Start the next job that the arbiter admits. Returns whether the turn has more to do."""
        server = self.server
        if (request := server.arbiter.admit(server.blocked.end_wait)) is None:
            return bool(server.effects or server.aof.pending)  # the commands after a refused one have run
        self.idle_mode.was_disturbed = True
        self._start_job(request)
        return True

    def _start_job(self, request: Request) -> None:
        client = request.client
        match request.job:
            case DatasetJob.SAVE:
                self._write_snapshot(self.snapshots.begin(client), client)
            case DatasetJob.BGSAVE | DatasetJob.SCHEDULED_SAVE:
                self._write_snapshot(self.snapshots.begin_for(client), None)
            case DatasetJob.SYNC_SAVE:
                self.sync_files.save()
            case DatasetJob.REWRITE:
                self.append_only.begin_rewrite(client)
            case _:
                self.server.begin_loading()  # commands get LOADING from now on, though the task starts later
                self._start_task(partial(self._load, request))

    def _write_snapshot(self, save: SnapshotFile | None, waiting: Session | None) -> None:
        """Write a snapshot in a new task, if one has begun. `waiting` is the client that awaits it."""
        if save is not None:
            self._start_task(partial(self.snapshots.run, save, waiting))

    async def _load(self, request: Request) -> None:
        assert request.job is DatasetJob.LOAD and request.client is not None
        if request.reload is None:
            await reload_aof(self.server, self.log, self.append_only, request.client)
        else:
            await reload_rdb(self.server, self.log, self.snapshots, request.reload, request.client)
        self.snapshots.forget_changes()  # a running save has noted a change count that the load has reset

    # --- background work ---------------------------------------------------------------------------

    def _run_cron(self) -> Iterator[float]:
        """Run periodic work ten times a second: a turn for the jobs that poll, save points and so on.

        An idle node does that once a second, or with each tick of its cluster. A DEBUG switch can pause it.
        It also trims the heap after most clients have left, and tracks the files of the datasets that were
        kept aside before a full sync.
        """
        after_clients = Trimmer()
        self.kept_copies.find()  # those of earlier runs, which INFO counts too
        while True:
            # The simulator replaces CRON_SECONDS with its own tick, which may be the longer one.
            yield max(IDLE_CRON_SECONDS, CRON_SECONDS) if self.idle_mode.is_idle else CRON_SECONDS
            now_ms = self.system.steady_ms()
            has_slept_long = now_ms - self._last_cron_ms > 2 * 1000 * CRON_SECONDS
            self._last_cron_ms = now_ms
            if self.server.cron_is_paused:
                continue
            self._review_idle_mode()
            if self.idle_mode.is_quiescent or (self.idle_mode.is_idle and has_slept_long):
                self._acknowledge_early()
            self._disk_monitor.tick()  # detects a hung disk
            self.reactor.turn([])
            self.shutdown.tick()
            self.append_only.tick()  # retries failed writes, and starts fsyncs and asks for rewrites
            if self._boot_note is not None:
                self._boot_note.tick()  # updates the note, or deletes it if it has become wrong
            self.snapshots.tick()  # fails a save that holds too much memory, or asks for one
            self.kept_copies.tick()  # notices that an operator has removed one
            after_clients.tick(len(self.server.sessions))
            self.migrations.tick()  # times out MIGRATE, and closes its idle connections
            if self.server.arbiter.requests:
                self.reactor.finish_turn()

    def _wake_cron(self) -> None:
        self._cron.wake()

    def _review_idle_mode(self) -> None:
        """Update the idle mode, and tell the reactor whether the node must see every turn."""
        self.idle_mode.tick()
        self.reactor.is_idle = self.idle_mode.is_idle

    def _acknowledge_early(self) -> None:
        """Send a replica's REPLCONF ACK now. One is due every second, and the next tick may be later."""
        if (link := self.server.replication.primary_link) and link.is_connected:
            self.system.update_clocks(self.server.keyspace)
            link.acknowledge()

    def _has_periodic_work(self) -> bool:
        """Whether the runtime needs the cron at its full rate, so that the node must not become idle."""
        return self.shutdown.needs_ticks or self.migrations.is_running or self._disk_monitor.needs_ticks

    def _end_idle_mode(self) -> None:
        self.reactor.is_idle = self.idle_mode.is_idle
        self._wake_cron()

    def _start_task(self, work: Callable[[], Awaitable[object]]) -> None:
        """Run `work` in a new task, then finish a turn."""

        async def run() -> None:
            await work()
            self.reactor.finish_turn()

        self.nursery.start_soon(run)

    def stop(self) -> None:
        """Flush the AOF and nodes.conf, then cancel all tasks."""
        systemd.report(self.server.config.supervised, systemd.STOPPING)
        self.server.replication.positions.record()  # an AOF has no offsets, so append the final one
        self.append_only.finish()
        if self.config_saves is not None:
            # After the AOF, because the last save of nodes.conf says that the data files are complete.
            self.cluster_driver.stop(self.bus, self.config_saves)
        self.log.warning("Shoal is now ready to exit, bye bye...")
        self._has_stopped = True
        self.reactor.stop()
        self.nursery.cancel_scope.cancel()

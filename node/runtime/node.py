"""A running node: the server, its sockets and its files, and who carries out which effect.

The order is the safety argument. Effects are carried out one after the other, on this thread, before any
reply of the turn is sent: what must be on disk first is on disk first.
"""

from __future__ import annotations

import signal
import socket
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from shoal.cluster.effects import CloseLink, Connect, Note, PersistConfig, Send
from shoal.cluster.events import Event, Tick
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.view import SavedConfig
from shoal.node.runtime.apply_config import follow_directives
from shoal.node.runtime.disk.aof import AppendOnlyFile
from shoal.node.runtime.disk.full_sync_files import SyncFiles
from shoal.node.runtime.disk.nodes_file import NodesFile
from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
from shoal.node.runtime.disk.rdb_file import SnapshotFile
from shoal.node.runtime.disk.rdb_saves import Snapshots
from shoal.node.runtime.disk.startup_loading import StartupLoading
from shoal.node.runtime.network.client_listeners import ClientListeners
from shoal.node.runtime.network.cluster_bus import Bus, let_links_read
from shoal.node.runtime.network.heartbeat import Heartbeat
from shoal.node.runtime.network.listener import accept_forever
from shoal.node.runtime.network.migrate_connections import Migrations
from shoal.node.runtime.network.primary_connection import PrimaryConnection
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.resolver import Resolver
from shoal.node.runtime.network.sockets import Sockets
from shoal.node.runtime.process import systemd
from shoal.node.runtime.process.clock import note_time, steady_ms
from shoal.node.runtime.process.log import Log
from shoal.node.runtime.process.oom_score import OomScore
from shoal.node.runtime.shutdown import ShutdownSequence
from shoal.node.server.cluster.cluster_mode import ClusterMode
from shoal.node.server.cluster.migrate import MigrateKeys
from shoal.node.server.cluster.settings import apply_config
from shoal.node.server.config.directive_types import DirectiveError
from shoal.node.server.effects import (
    AbortShutdown,
    AppendToAof,
    ClosePrimaryLink,
    CloseSession,
    CloseSnapshot,
    FsyncAof,
    GiveUpSnapshot,
    LoadAof,
    LoadSnapshot,
    OpenPrimaryLink,
    ReadSnapshot,
    ReplaceSnapshot,
    RestartAof,
    RewriteAof,
    RoleChanged,
    SaveForReplicas,
    SaveSnapshot,
    SendToPrimary,
    ServerEffect,
    Shutdown,
)
from shoal.node.server.persistence.rdb_state import can_be_pictured
from shoal.node.server.server import Server
from shoal.node.server.session import Session

CRON_SECONDS = 0.1
LATE_SECONDS = 0.1
"""A clock that is so late was kept waiting by a long command."""


class Node:
    """Everything one process runs."""

    reactor: Reactor
    listeners: ClientListeners
    bus: Bus
    primary_links: PrimaryConnection
    nursery: trio.Nursery

    def __init__(
        self, server: Server, log: Log, nodes_file: NodesFile | None, append_only: AppendOnlyFile
    ) -> None:
        self.server = server
        self.log = log
        self.nodes_file = nodes_file
        self.append_only = append_only
        self.snapshots = Snapshots(server, log, append_only.files.disk)
        self.sync_files = SyncFiles(server, log, self.snapshots, append_only.files.disk, self._start_turn)
        self.ending = ShutdownSequence(server, log, self.snapshots, self.leave, self._start_turn)
        self.migrations = Migrations(self)
        self.oom_score = OomScore(server.config, log)
        self.exit_status = 0
        self._cron_wanted = trio.Event()
        self._deadline_moved = trio.Event()
        self._clock_due_ms = 0
        """When the cluster's clock will look at the machine again, unless it is told to look sooner."""
        self._saves_put_off: deque[Session] = deque()
        """Whose SAVE waits for the end of a script."""
        self.config_saves: NodesFileSaves | None = None
        self.heartbeat: Heartbeat | None = None
        """Both in a cluster only."""

    async def run(self, sockets: Sockets, loading: StartupLoading, saved: SavedConfig | None) -> int:
        """Load the data, answering clients meanwhile, then serve until a shutdown; returns the exit status.

        LoadingFailed or RdbError if the data cannot be trusted.
        """
        trio.socket.set_custom_hostname_resolver(Resolver())
        self.server.begin_loading()
        async with trio.open_nursery() as nursery:
            self.nursery = nursery
            self.reactor = Reactor(self.server, self, nursery)
            self.bus = Bus(self, nursery)
            self.primary_links = PrimaryConnection(self.server, self, nursery)
            self.server.link_buffer = self.bus.link_buffer
            self.append_only.run_with(nursery.start_soon)
            follow_directives(self)
            self.listeners = ClientListeners(
                self.server.config, nursery, sockets.clients, self.reactor.accept
            )
            nursery.start_soon(self.reactor.run)
            nursery.start_soon(self._run_cron)
            nursery.start_soon(self._obey_signals)
            self.log.notice("Server initialized")
            systemd.report(self.server.config.supervised, systemd.LOADING)
            await loading.run()
            if self.nodes_file is not None:
                self._join_cluster(saved, sockets.bus)
            elif self.server.config.replicaof is not None:
                self.server.follow_primary(*self.server.config.replicaof)
            self.server.end_loading()
            for kind in sockets.kinds:
                self.log.notice(f"Ready to accept connections {kind}")
            systemd.report(self.server.config.supervised, systemd.READY)
        return self.exit_status

    def _join_cluster(self, saved: SavedConfig | None, listening: list[socket.socket]) -> None:
        """All data are there: from now on others may rely on this node."""
        server = self.server
        settings = apply_config(server.config, ClusterSettings())
        cluster = ClusterMode(server, settings, server.rng, saved, steady_ms())
        server.cluster = cluster
        assert self.nodes_file is not None
        self.save_config_by(NodesFileSaves(cluster, self.nodes_file, self.log, is_saved=saved is not None))
        cluster.data_loaded()
        known = "No cluster configuration found" if saved is None else "Node configuration loaded"
        self.log.notice(f"{known}, I'm {cluster.view.myself.id}")
        for sock in listening:
            self.nursery.start_soon(accept_forever, sock, self.bus.accept)
        self.nursery.start_soon(self._run_cluster_clock)

    def save_config_by(self, saves: NodesFileSaves) -> None:
        """From now on these decide when nodes.conf is written."""
        self.config_saves = saves
        self.append_only.writer.sync_first = self.snapshots.sync_first = saves.sync_before_data

    def is_member(self, node_id: str) -> bool:
        """Whether the cluster knows a node of that id."""
        return self.server.cluster is not None and node_id in self.server.cluster.view.nodes

    def note_link_over_limit(self) -> None:
        """A bus link was dropped because its peer does not read."""
        if self.server.cluster is not None:
            self.server.cluster.link_buffer_limit_exceeded += 1

    def finish_turn(self) -> None:
        """End a turn that was not a client's."""
        self.reactor.finish_turn()

    # --- effects -----------------------------------------------------------------------------------

    def carry_out_effects(self) -> None:
        """Do everything the server asked for, in order, including what that in turn asks for."""
        server, saves = self.server, self.config_saves
        while True:
            while server.effects or server.aof.pending:
                for effect in server.take_effects():
                    if saves is None or not saves.must_be_durable:
                        self._carry_out(effect)
                    elif (admitted := saves.admit(effect)) is not None:
                        self._carry_out(admitted)
            if saves is None or not saves.is_due:
                break
            saves.end_turn()
            if not server.effects:
                break
        cluster = server.cluster
        if cluster is not None and cluster.has_stepped:
            cluster.has_stepped = False
            if cluster.machine.next_deadline() < self._clock_due_ms:
                self._deadline_moved.set()

    def _carry_out(self, effect: ServerEffect) -> None:
        match effect:
            case Send():
                self.bus.send(effect)
            case Note(level, text):
                self.log.write(level, text)
            case PersistConfig(fsync):
                assert self.config_saves is not None
                self.config_saves.ask(fsync=fsync)
            case Connect():
                self.bus.connect(effect)
            case CloseLink():
                self.bus.close(effect)
            case MigrateKeys():
                self.migrations.begin(effect)
            case AppendToAof(data):
                self.append_only.writer.append(data)
            case FsyncAof():
                self.append_only.writer.sync()
            case RewriteAof(waiting):
                self.append_only.begin_rewrite(waiting)
            case LoadSnapshot():
                self._load_again(partial(self.snapshots.load_again, effect))
            case LoadAof(waiting):
                self._load_again(partial(self.append_only.load_again, waiting))
            case RestartAof():
                self.append_only.restart()
            case SaveSnapshot(waiting):
                self._save(waiting)
            case ReplaceSnapshot():
                self.snapshots.replace()
            case SaveForReplicas():
                self.sync_files.save()
            case GiveUpSnapshot():
                self.sync_files.give_up()
            case ReadSnapshot():
                self.sync_files.read(effect)
            case CloseSnapshot(snapshot):
                self.sync_files.close(snapshot)
            case Shutdown():
                self.ending.begin(effect)
            case AbortShutdown(waiting):
                self.ending.abort(waiting)
            case RoleChanged():
                self.log.is_primary = self.server.is_primary
                with suppress(DirectiveError):  # the log has it
                    self.oom_score.follow(is_primary=self.server.is_primary)
            case OpenPrimaryLink():
                self.primary_links.open(effect)
            case SendToPrimary():
                self.primary_links.send(effect)
            case ClosePrimaryLink():
                self.primary_links.close(effect)
            case CloseSession(session):
                self.reactor.close_session(session)
            case _:
                assert self.server.cluster is not None
                self.server.cluster.apply(effect)

    # --- the cluster's clock -----------------------------------------------------------------------

    def cluster_event(self, event: Event) -> None:
        """Step the cluster machine outside a client's turn, and carry out everything that follows."""
        assert self.server.cluster is not None
        note_time(self.server.keyspace)
        self.server.cluster.step(event)
        self.reactor.finish_turn()

    async def _run_cluster_clock(self) -> None:
        """Tick the machine whenever it is due; it may become due sooner with anything that happens.

        After a long command the other nodes' packets wait in the sockets. They are read before the machine
        judges who was silent; otherwise a node that was busy itself would take all others for dead.
        """
        cluster, saves = self.server.cluster, self.config_saves
        assert cluster is not None
        assert saves is not None
        heartbeat = Heartbeat(cluster.settings, self.bus.show_life, lambda: self.server.host.is_asleep)
        heartbeat.start()
        self.heartbeat = heartbeat
        while True:
            self._clock_due_ms = cluster.machine.next_deadline()
            seconds = (self._clock_due_ms - steady_ms()) / 1000
            if seconds <= 0:
                if seconds < -LATE_SECONDS:
                    await let_links_read()
                self.cluster_event(Tick())
                heartbeat.note_served(saves.sayable(cluster.machine.header()))
                await trio.lowlevel.checkpoint()
            else:
                self._deadline_moved = trio.Event()
                with trio.move_on_after(seconds):
                    await self._deadline_moved.wait()

    async def _run_cron(self) -> None:
        """A turn without clients, ten times a second: expiry, timeouts, save points."""
        while True:
            with trio.move_on_after(CRON_SECONDS):
                await self._cron_wanted.wait()
            self._cron_wanted = trio.Event()
            if self.server.cron_is_paused:
                continue
            self.reactor.turn([])
            while self._has_work_without_clients() and not self.server.cron_is_paused:
                await trio.lowlevel.checkpoint()
                self.reactor.turn([])
            self.ending.look()
            self.append_only.look()
            self.migrations.look()
            if self._saves_put_off and can_be_pictured(self.server):
                self._save(self._saves_put_off.popleft())
            elif self.snapshots.is_due():
                self._save(None)

    def _has_work_without_clients(self) -> bool:
        """Whether turns are wanted that nobody's socket may bring about."""
        return self.server.active_expiry.is_behind or self.server.scripts.suspension.wants_turn

    def _save(self, waiting: Session | None) -> None:
        """Begin a snapshot of this moment, or of a later one if a script is half done.

        That script began after SAVE or BGSAVE was asked for, for it keeps others out, but in the same turn.
        """
        if not can_be_pictured(self.server):
            if waiting is None:
                self.server.rdb.save_scheduled = True
            else:
                self._saves_put_off.append(waiting)
            return
        save = self.snapshots.begin(waiting)
        if save is not None:
            self.nursery.start_soon(self._write_snapshot, save, waiting)

    async def _write_snapshot(self, save: SnapshotFile, waiting: Session | None) -> None:
        await self.snapshots.run(save, waiting)
        self.reactor.finish_turn()

    def _load_again(self, load: Callable[[], Awaitable[None]]) -> None:
        """Have all data anew from files. The gates close now: the task begins when the turn is over."""
        self.server.begin_loading()
        self._start_turn(load)

    def _start_turn(self, work: Callable[[], Awaitable[None]]) -> None:
        """Begin a task at whose end the turn is finished."""

        async def run() -> None:
            await work()
            self.reactor.finish_turn()

        self.nursery.start_soon(run)

    # --- the end -----------------------------------------------------------------------------------

    async def _obey_signals(self) -> None:
        """SIGTERM and SIGINT shut down as `shutdown-on-…` says; a second one does not wait for anything."""
        config = self.server.config
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
            async for number in signals:
                is_sigterm = number == signal.SIGTERM
                options = config.shutdown_on_sigterm if is_sigterm else config.shutdown_on_sigint
                self.log.warning(f"Received {signal.Signals(number).name} scheduling shutdown...")
                save = True if "save" in options else False if "nosave" in options else None
                note_time(self.server.keyspace)
                if is_sigterm or not self.ending.insist():
                    self.ending.note_signal(
                        Shutdown(None, save, now="now" in options, force="force" in options)
                    )
                    self._cron_wanted.set()

    def leave(self) -> None:
        """End every task; what else there is to write has been written."""
        systemd.report(self.server.config.supervised, systemd.STOPPING)
        self.append_only.finish()
        if self.config_saves is not None:
            self.config_saves.save_now()
        if self.heartbeat is not None:
            self.heartbeat.stop()
        self.log.warning("Shoal is now ready to exit, bye bye...")
        self.nursery.cancel_scope.cancel()

"""One life of a node: the real runtime on simulated sockets and files. It can die between any two effects."""

from __future__ import annotations

import errno
import os
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import starmap
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING

from shoal.cluster.effects import Level
from shoal.node.runtime.cluster_node import ClusterNodeRuntime
from shoal.node.runtime.disk.aof import AppendOnlyFile
from shoal.node.runtime.disk.aof_appender import CannotPersist
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.runtime.disk.loading import load_at_startup
from shoal.node.runtime.network.migrate_connections import MigrateConnections
from shoal.node.runtime.network.primary_connection import PrimaryConnection
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.upstream_connector import UpstreamConnector
from shoal.node.runtime.network.without_epoll import READABLE
from shoal.node.runtime.node import NodeRuntime
from shoal.node.runtime.peer_task_driver import PeerTaskDriver
from shoal.node.runtime.periodic import Periodic
from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config
from shoal.node.server.jobs.schedule import NEVER
from shoal.node.server.server import Server
from shoal.node.server.server_session import PlainSession
from shoal.node.server.state.arbiter import Request
from shoal.node.server.state.effects import ServerEffect
from shoal.node.server.state.host import NoHost
from shoal.node.server.state.session import Session
from tests.sim.nodes.bus import Bus
from tests.sim.nodes.network import Socket
from tests.sim.nodes.periodic import PeriodicTimer
from tests.sim.nodes.storage import FaultyNodesFile, MemoryDisk, Storage
from tests.sim.nodes.streams import Poller, Stream
from tests.sim.nodes.system import SimulatedSystem
from tests.sim.nodes.tasks import Nursery, Task
from tests.sim.nodes.threads import Thread, block

if TYPE_CHECKING:
    from tests.sim.nodes.node import Node

_NO_TLS = SimpleNamespace(for_cluster=None, for_replication=None, for_peer_links=None)

running = SimpleNamespace(process=None)
"""The process whose code runs now, for checkers and planted bugs.

As an attribute of `Process`, each change would discard the interpreter's caches for that class.
"""


class Killed(BaseException):
    """Ends the turn of a process that was killed in the middle of it."""


class Process:
    """All code of the node runs inside `run`."""

    runtime: _Runtime | _StandaloneRuntime

    def __init__(self, node: Node, config: Config, rng: Random) -> None:
        self.node, self.scheduler = node, node.network.scheduler
        self.is_alive, self.is_paused = True, False
        self.is_blocked = False
        """Whether the main thread waits for a hung disk."""
        self.threads: list[Thread] = []
        """Those that may have blocked."""
        self._block_ms: int | None = None
        """For how long the main thread blocks. None means until the disk responds."""
        self._postponed: deque[Callable[[], None]] = deque()
        self._is_turn_scheduled = False
        self._alarm_ms = 0
        self.poller = Poller(self.run, self._serve)
        self.disk = MemoryDisk(node.storage, self._before_disk_change)
        self.system = self.disk.system = SimulatedSystem(node, self.poller)
        self.server = Server(
            config, rng, lambda: node.clock_ns(), now_ms=self.scheduler.now, run_id=rng.randbytes(20).hex()
        )
        self.server.host = _Host(self.server.run_id)

    def start(self) -> None:
        async def main() -> None:
            self.system.update_clocks(self.server.keyspace)
            self.runtime = _Runtime(self) if self.server.config.cluster_enabled else _StandaloneRuntime(self)
            await self.runtime.start()

        self.run(Task(self.later, main, []).resume)

    def end(self) -> None:
        self.is_alive = False
        self.disk.storage = Storage()  # a killed process runs no `finally` blocks, but its coroutines will
        if self.threads:
            self.scheduler.after(0, self._end_threads)

    def _end_threads(self) -> None:
        """Unwind the blocked threads, because the garbage collector cannot free them."""
        for thread in self.threads:
            if not thread.dead:
                with suppress(Killed):
                    thread.advance()

    def resume(self) -> None:
        self.is_paused = False
        self._run_postponed()

    def _run_postponed(self) -> None:
        while self._postponed and not (self.is_paused or self.is_blocked):
            self.run(self._postponed.popleft())

    def run(self, action: Callable[[], object]) -> None:
        """Run an action now, after the pause, or never if the process is dead."""
        if not self.is_alive:
            return
        if self.is_paused or self.is_blocked:
            self._postponed.append(action)
            return
        previous, running.process = running.process, self
        try:
            if self.node.storage.is_hung and previous is not self:
                self._run_until_blocked(Thread(action))
            else:
                action()
        except Killed:
            pass
        except CannotPersist:
            self.node.exit()
        except LoadingFailed as error:
            if os.strerror(errno.ENOSPC) not in str(error):
                raise
            self.node.exit()
        finally:
            running.process = previous

    def _run_until_blocked(self, main: Thread) -> None:
        if main.advance():
            return
        self.is_blocked = True
        unblock = partial(self._unblock, main, Task.current)
        if self._block_ms is None:
            self.system.blocking_io.call = object()
            self.node.storage.after_hang.append(unblock)
        else:
            self.scheduler.after(self._block_ms, unblock)
        if main not in self.threads:
            self.node.log("blocks in an fsync")
            self.threads.append(main)
            self._beat(main, self.scheduler.now)

    def block_for(self, duration_ms: int) -> None:
        """Freeze the main thread in a wait that has a timeout."""
        self._block_ms = duration_ms
        block()
        self._block_ms = None
        if not self.is_alive:
            raise Killed

    def start_thread(self, function: Callable[[], None]) -> None:
        """Run a function beside the main thread, as far as the hung disk lets it."""

        def advance() -> None:
            with suppress(Killed):
                if not (thread.dead or thread.advance()):
                    self.node.storage.after_hang.append(advance)

        thread = Thread(function)
        self.threads.append(thread)
        advance()

    def _unblock(self, main: Thread, task: Task) -> None:
        def finish() -> None:
            Task.current = task
            self._run_until_blocked(main)

        self.is_blocked = False
        self.system.blocking_io.call = None
        self._postponed.appendleft(finish)
        self._run_postponed()

    def _beat(self, main: Thread, since_ms: int) -> None:
        """Do the work of the heartbeat's thread while the main thread is blocked."""
        heartbeat = self.runtime.cluster_driver._heartbeat
        if heartbeat is not None and self.is_alive and not main.dead:
            if not self.is_paused:
                heartbeat.beat((self.scheduler.now - since_ms) / 1000)
            self.scheduler.after(int(1000 * heartbeat.interval_seconds), partial(self._beat, main, since_ms))

    def later(self, delay_ms: int, action: Callable[[], object]) -> None:
        self.scheduler.after(delay_ms, partial(self.run, action))

    def accept(self, socket: Socket) -> None:
        self.run(partial(self.runtime.reactor.accept, Stream(socket, self.poller)))

    def accept_plain(self, socket: Socket) -> None:
        self.run(partial(self.runtime.reactor.accept, Stream(socket, self.poller), kind=PlainSession))

    def step(self, step: object) -> None:
        self.node.before_step(self.node, step)
        if not self.is_alive:
            raise Killed

    def _before_disk_change(self, operation: str) -> None:
        self.node.before_disk_change(self.node, operation)
        if not self.is_alive:
            raise Killed

    def _serve(self) -> None:
        self._is_turn_scheduled = False
        if (ready := self.poller.poll()) or self.server.wants_turn:
            self.runtime.reactor.turn(ready)

    def _set_alarm(self) -> None:
        """The reactor wakes for every job. Here, all but an entry's timers wait for the next turn."""
        for port in self.server.plain_ports:
            due_ms, now = port.forwarding.retry_ms + 1, self.scheduler.now
            if now < due_ms < (self._alarm_ms if now < self._alarm_ms else NEVER):
                self._alarm_ms = due_ms
                self.later(due_ms - now, lambda: self.runtime.reactor.turn([]))

    def end_turn(self) -> None:
        if self.server.plain_ports:
            self._set_alarm()
        if not self._is_turn_scheduled and (self.server.wants_turn or self.poller.poll()):
            self._is_turn_scheduled = True
            self.later(1, self._serve)
        self.node.after_turn(self.node)
        if not self.is_alive:
            raise Killed


class _Host(NoHost):
    def __init__(self, seed: str) -> None:
        self.random_bytes = Random(seed).randbytes


class _Log(Log):
    def __init__(self, node: Node) -> None:
        super().__init__("", "nothing")
        self._node = node

    def write(self, level: Level, text: str) -> None:
        self._node.log(text)


class _Reactor(Reactor):
    """In durable mode, it ends a turn as a quick one whenever the compiled loop could."""

    def __init__(self, process: Process, runtime: _Simulated) -> None:
        super().__init__(process.server, runtime, runtime.nursery, process.system, poller=process.poller)
        self._process = process
        self._ready: list[tuple[int, int]] = []

    def start_periodic(self, periodic: Periodic) -> None:
        later = self._process.later
        later(0, PeriodicTimer(periodic, later).step)

    def turn(self, ready: Iterable[tuple[int, int]]) -> None:
        self._ready = list(ready)
        super().turn(self._ready)

    def send(self, session: Session) -> bool:
        self._process.step(session)
        return super().send(session)

    def finish_turn(self) -> None:
        ready, self._ready = self._ready, []
        may_be_quick = ready and self.server.durable is not None
        if not (may_be_quick and all(starmap(self._is_plain, ready)) and self._finish_quickly()):
            super().finish_turn()
        self._process.end_turn()

    def _is_plain(self, fd: int, events: int) -> bool:
        connection = self.connections.get(fd)
        entry = connection.session.last_entry if connection is not None and events == READABLE else None
        return entry is not None and (entry.is_direct or entry.spec.name == "REPLCONF")

    def _finish_quickly(self) -> bool:
        server, durable = self.server, self.server.durable
        if durable is None or durable.confirmations is None or not self.allows_quick_turns:
            return False
        if server.has_work_for_full_turn or server.client_limits.deferred or self.muted:
            return False
        if not durable.finish_quick_turn(self.node.aof_appender.append_pending):
            return False
        self._send_replies()
        return not (server.has_work_for_full_turn or server.outgoing)


class _Simulated(NodeRuntime):
    """`_connect` and a subclass's `start` do the work of `run`, without listeners, signals and TLS."""

    def _connect(self, process: Process) -> None:
        server = self.server
        self._process = process
        self.nursery = Nursery(process.later)
        self.reactor = _Reactor(process, self)
        self.migrations = MigrateConnections(server, self.reactor, self.nursery, _NO_TLS, self.system)
        self.primary_connection = PrimaryConnection(server, self.reactor, self.nursery, _NO_TLS, self.system)
        self.append_only.run_with(self.nursery.start_soon)
        server.config.on_change(["appendonly"], self.append_only.apply_config)

    def _serve(self) -> None:
        self.server.end_loading()
        self.reactor.start_periodic(self._cron)
        self._process.node.listen()
        self.finish_turn()

    def _perform(self, effect: ServerEffect) -> None:
        self._process.step(effect)
        super()._perform(effect)

    def _start_job(self, request: Request) -> None:
        self._process.step(request)
        super()._start_job(request)

    def stop(self) -> None:
        super().stop()
        self._process.node.exit(is_clean=True)
        raise Killed


class _StandaloneRuntime(_Simulated):
    def __init__(self, process: Process) -> None:
        server, log = process.server, _Log(process.node)
        append_only = AppendOnlyFile(server, log, process.disk, process.system.monotonic)
        super().__init__(server, log, append_only, process.system)
        self._connect(process)

    async def start(self) -> None:
        self.server.begin_loading()
        await load_at_startup(self.server, self.log, self.append_only, None)
        self._serve()


class _Runtime(_Simulated, ClusterNodeRuntime):
    def __init__(self, process: Process) -> None:
        node, server, log = process.node, process.server, _Log(process.node)
        append_only = AppendOnlyFile(server, log, process.disk, process.system.monotonic)
        super().__init__(
            server, log, FaultyNodesFile(node.nodes_conf, process.disk), append_only, process.system
        )
        self._connect(process)
        self.bus = Bus(
            node.network,
            node.host,
            process.run,
            self.cluster_driver.cluster_events,
            lambda: server.config.cluster_secret,
        )
        server.config.on_change(["cluster-secret"], self.bus.drop_links)
        self.upstream_connector = UpstreamConnector(self.reactor, _NO_TLS, self.system)

    async def start(self) -> None:
        server, saved = self.server, self.nodes_file.load()
        server.begin_loading()
        self._start_shared_state()
        await load_at_startup(server, self.log, self.append_only, saved)
        self._join_cluster(saved, [])
        self.peer_task_driver = PeerTaskDriver(
            server, self.finish_turn, self.nursery, _NO_TLS, self.append_only.appender, self.system
        )
        self._serve()

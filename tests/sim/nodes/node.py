"""A real server with a simulated runtime. It can be killed between any two effects."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from random import Random
from typing import Any

from shoal.cluster.effects import CloseLink, Connect, LogLine, PersistConfig, Send
from shoal.cluster.events import LinkClosed, LinkConnected, MessageReceived, Tick
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.view import ClusterView
from shoal.node import builtin_commands
from shoal.node.persistence.dump_payload import dump
from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
from shoal.node.runtime.process.log import Log
from shoal.node.server import effects
from shoal.node.server.cluster.migrate import READ_ERROR
from shoal.node.server.cluster.settings import apply_config
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from shoal.node.server.session import Session
from tests.sim.nodes.client import Client
from tests.sim.nodes.network import Network, Socket
from tests.sim.nodes.storage import AppendOnlyFile, NodesConf

PORT, BUS_PORT = 6379, 16379
UNIX_START_MS = 1_700_000_000_000
FSYNC_MS = 2


class Killed(BaseException):
    """Ends the turn of a node that was killed in the middle of it."""


class Node:
    """One machine with its files. `server` is replaced at each start."""

    def __init__(self, network: Network, rng: Random, host: str, log: list[str], **directives: Any) -> None:
        self.host, self.address = host, (host, PORT)
        self._network, self._scheduler, self._rng, self._log = network, network.scheduler, rng, log
        self._directives = {
            "port": PORT,
            "cluster_enabled": True,
            "protected_mode": False,
            "save": (),
            "repl_diskless_sync_delay": 0,
            "enable_debug_command": "yes",
            **directives,
        }
        self.nodes_conf, self.aof = NodesConf(), AppendOnlyFile()
        self.before_step: Callable[[Node, object], None] = lambda node, step: None
        """Called before each effect, and with the session before its output is sent. It may call `kill`."""
        self.after_turn: Callable[[Node], None] = lambda node: None
        self.start()

    def __repr__(self) -> str:
        return self.host

    @property
    def view(self) -> ClusterView:
        return self.cluster.view

    @property
    def id(self) -> str:
        return self.view.myself.id

    # --- the process -------------------------------------------------------------------------------

    def start(self) -> None:
        builtin_commands.load()
        now, rng, config = self._scheduler.now, Random(self._rng.getrandbits(64)), Config(**self._directives)
        self.clock_ns: Callable[[], int] = lambda: 0
        """Measures the work within a turn. By default, work takes no time."""
        server = self.server = Server(
            config, rng, lambda: self.clock_ns(), now_ms=now, run_id=rng.randbytes(20).hex()
        )
        server.keyspace.now_ms = UNIX_START_MS + now
        if config.appendonly:
            self.aof.load(server)
        saved = self.nodes_conf.load()
        self.cluster = server.join_cluster(apply_config(config, ClusterSettings()), rng, saved, now)
        self._saves = NodesFileSaves(
            self.cluster,
            self.nodes_conf,
            Log("", "nothing"),
            is_saved=saved is not None,
            clock=lambda: self._scheduler.now / 1000,
        )
        self._sockets: dict[object, Socket] = {}
        self._timers: dict[Callable[[], None], int] = {}
        self._inbound_links = count(-1, -1)
        self._network.listeners |= {
            self.address: self._accept_client,
            (self.host, BUS_PORT): self._accept_bus,
        }
        self.is_alive = True
        self._turn(self.cluster.data_loaded)()
        self._set_timer(self._tick, 0)
        self._set_timer(self._fsync_every_second, 1000)

    def kill(self, *, loses_power: bool = False) -> None:
        self.is_alive = False
        self._log.append(f"{self._scheduler.now} {self} is killed")
        del self._network.listeners[self.address], self._network.listeners[self.host, BUS_PORT]
        for socket in self._network.sockets_of(self.host):
            socket.close()
        if loses_power:
            self.nodes_conf.lose_power()
            self.aof.lose_power()

    # --- turns -------------------------------------------------------------------------------------

    def _turn(self, work: Callable[..., None]) -> Callable[..., None]:
        """Return a callback that runs `work` as a turn, unless the current process has ended by then."""
        server = self.server

        def run(*args: object) -> None:
            if self.is_alive and self.server is server:
                now = self._scheduler.now
                server.keyspace.now_ms, server.keyspace.steady_ms = UNIX_START_MS + now, now
                with suppress(Killed):
                    work(*args)
                    self._finish_turn()

        return run

    def _set_timer(self, work: Callable[[], None], delay_ms: int) -> None:
        """Run `work` after a delay, unless it is already due earlier."""
        due_ms = self._scheduler.now + delay_ms
        if due_ms < self._timers.get(work, due_ms + 1):
            timers, turn = self._timers, self._turn(work)
            timers[work] = due_ms
            self._scheduler.at(due_ms, lambda: timers.get(work) == due_ms and timers.pop(work) and turn())

    def _begin_turn(self) -> None:
        self.server.begin_turn(self.server.keyspace.now_ms, self._scheduler.now)

    def _tick(self) -> None:
        self._begin_turn()
        self.cluster.step(Tick())

    def _advance_migrations(self) -> None:
        if (delay_ms := self.server.slot_migrations.advance()) is not None:
            self._set_timer(self._advance_migrations, max(delay_ms, 1))

    def _finish_turn(self) -> None:
        server = self.server
        self._perform_effects()
        while server.outgoing:
            session = server.outgoing.pop(0)
            self._step(session)
            self._send(session, b"".join(session.out))
            session.out.clear()
            session.out_bytes = 0
        while server.closing:
            self._close_session(server.closing.pop())
        self._perform_effects()
        if self.cluster.has_stepped:
            self.cluster.has_stepped = False
            self._set_timer(self._tick, max(self.cluster.machine.next_deadline() - self._scheduler.now, 1))
        if server.wants_turn:
            self._set_timer(self._begin_turn, 1)
        self.after_turn(self)

    def _step(self, step: object) -> None:
        self.before_step(self, step)
        if not self.is_alive:
            raise Killed

    # --- effects -----------------------------------------------------------------------------------

    def _perform_effects(self) -> None:
        server, saves = self.server, self._saves
        while server.effects or server.aof.pending:
            for effect in server.take_effects():
                admitted = saves.admit(effect) if saves.must_be_durable else effect
                if admitted is not None:
                    self._step(admitted)
                    self._perform(admitted)
        if saves.is_due:
            saves.end_turn()

    def _perform(self, effect: effects.ServerEffect) -> None:
        match effect:
            case Send(link, message):
                self._send(("bus", link), message)
            case effects.AppendToAof(data):
                self.aof.append(self.server, data)
            case effects.SendToPrimary(link, data):
                self._send(("primary", link), data)
            case LogLine(_, text):
                self._log.append(f"{self._scheduler.now} {self} {text}")
            case PersistConfig(fsync):
                self._saves.ask(fsync=fsync)
            case Connect():
                self._attach_bus(effect.link, self._network.connect(self.host, (effect.ip, effect.bus_port)))
            case CloseLink(link):
                self._close(("bus", link))
            case effects.FsyncAof():
                self.fsync_aof()
            case effects.RestartAof():
                self.aof.rewrite(self.server)
            case effects.OpenPrimaryLink():
                self._scheduler.after(effect.delay_ms, self._turn(partial(self._open_primary_link, effect)))
            case effects.ClosePrimaryLink(link):
                self._close(("primary", link))
            case effects.CloseSession(session):
                self._close_session(session)
            case effects.MigrateKeys():
                self._migrate_keys(effect)
            case effects.MigrationEffect():
                self._perform_for_migration(effect)
            case effects.RoleChanged() | effects.ReplaceSnapshot():
                pass
            case _:
                self.cluster.apply(effect)

    def _perform_for_migration(self, effect: effects.MigrationEffect) -> None:
        links = self.server.slot_migrations.links.by_id
        match effect:
            case effects.AdvanceMigrations():
                self._set_timer(self._advance_migrations, 0)
            case effects.FsyncAofInBackground():
                self._scheduler.after(FSYNC_MS, self._for_migration(self.fsync_aof))
            case effects.OpenPeerLink(link, host, port) if link in links:
                socket = self._sockets["peer", link] = self._network.connect(self.host, (host, port))
                socket.on_data = self._for_migration(links[link].received)
                socket.on_close = self._for_migration(partial(links[link].closed, "closed"))
            case effects.SendToPeer(link, data) if link in links:
                self._send(("peer", link), data)
                self._scheduler.after(1, self._for_migration(partial(links[link].sent, len(data))))
            case effects.ClosePeerLink(link):
                self._close(("peer", link))

    def _for_migration(self, report: Callable[..., None]) -> Callable[..., None]:
        def work(*args: object) -> None:
            report(*args)
            self._set_timer(self._advance_migrations, 0)

        return self._turn(work)

    def fsync_aof(self) -> None:
        self._saves.sync_before_data()()
        self.aof.sync(self.server)

    def _fsync_every_second(self) -> None:
        if self.server.config.appendonly:
            self.fsync_aof()
            self._set_timer(self._fsync_every_second, 1000)

    def _migrate_keys(self, request: effects.MigrateKeys) -> None:
        """Send the keys of a MIGRATE one by one, as for a target that is not a Shoal node."""

        def finish(replies: list[Any]) -> None:
            client.socket.close()
            restored = [
                moving.key for moving, reply in zip(request.keys, replies, strict=False) if reply == "OK"
            ]
            errors = [
                f"ERR Target instance replied with error: {reply}" for reply in replies if reply != "OK"
            ]
            errors += [READ_ERROR] * (len(request.keys) - len(replies))
            self.server.keys_in_flight.finish(request, restored, next(iter(errors), None))

        client, options = (
            Client(self._network, (request.host, request.port), self.host),
            ["REPLACE"] * request.replace,
        )
        commands = [
            ("RESTORE-ASKING", each.key, each.ttl_ms, dump(each.value), *options) for each in request.keys
        ]
        client.exchange(commands, self._turn(finish))

    # --- connections -------------------------------------------------------------------------------

    def _send(self, name: object, data: object) -> None:
        if name in self._sockets:
            self._sockets[name].send(data)

    def _close(self, name: object) -> None:
        if name in self._sockets:
            self._sockets.pop(name).close()

    def _accept_bus(self, socket: Socket) -> None:
        self._attach_bus(next(self._inbound_links), socket)

    def _attach_bus(self, link: int, socket: Socket) -> None:
        step = self._turn(self.cluster.step)
        self._sockets["bus", link] = socket
        socket.on_open, socket.on_close = partial(step, LinkConnected(link)), partial(step, LinkClosed(link))
        socket.on_data = lambda message: step(MessageReceived(link, message, socket.peer.host, self.host))

    def _accept_client(self, socket: Socket) -> None:
        def receive(data: bytes) -> None:
            self._begin_turn()
            self.server.receive(session, data)

        session = self.server.connect(f"{socket.peer.host}:1", f"{self.host}:{PORT}")
        self._sockets[session] = socket
        socket.on_data, socket.on_close = (
            self._turn(receive),
            self._turn(partial(self._close_session, session)),
        )

    def _close_session(self, session: Session) -> None:
        if session in self._sockets:
            self._close(session)
            self.server.disconnect(session)

    def _open_primary_link(self, effect: effects.OpenPrimaryLink) -> None:
        link = self.server.replication.link_by_id(effect.link)
        if link is not None:
            socket = self._network.connect(self.host, (effect.host, effect.port))
            self._sockets["primary", effect.link] = socket
            socket.on_open, socket.on_data = self._turn(link.opened), self._turn(link.received)
            socket.on_close = self._turn(partial(link.closed, "closed"))

"""A server inside this process, and the ways in which its data reaches another one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any

import hiredis

from shoal.cluster.effects import LogLine
from shoal.cluster.slots import SLOT_COUNT
from shoal.node import builtin_commands
from shoal.node.persistence.aof_reader import AofReader
from shoal.node.persistence.aof_writer import AofWriter
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.cluster.migration.slot_loader import SlotLoader
from shoal.node.server.cluster.migration.slot_snapshot import SlotSnapshot
from shoal.node.server.config.config import Config
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.replay import errors_in
from shoal.node.server.server import Server
from shoal.node.server.state.effects import AppendToAof, OpenPrimaryLink, SendToPrimary

Argv = Sequence[bytes | str | int | float]
"""A command and its arguments."""
Job = SnapshotEncoder | SlotSnapshot

START_MS = 1_700_000_000_000
STEP_BYTES = 1000
"""Data is written and read in parts of this size, so that large values are interrupted."""
SYNC_TURNS = 500
ALL_SLOTS = (1 << SLOT_COUNT) - 1


def expect(condition: object, otherwise: str) -> None:
    if not condition:
        raise AssertionError(otherwise)


class Node:
    """A server with one client."""

    def __init__(self, seed: int) -> None:
        builtin_commands.load()
        config = Config(databases=1, repl_diskless_sync_delay=0, enable_debug_command="yes")
        config.replica_kept_copies = 0  # there is no disk
        self.server = Server(config, Random(seed), lambda: 0, now_ms=START_MS, run_id=f"{seed:040}")
        self.keyspace = self.server.keyspace
        self.turn()
        self._session = self.server.connect("127.0.0.1:50000", "127.0.0.1:6379")
        self("HELLO", 3)

    def __call__(self, *argv: bytes | str | int | float) -> Any:
        """Run a command. An error reply raises AssertionError."""
        words = [word if isinstance(word, bytes) else str(word).encode() for word in argv]
        self.server.receive(self._session, encode_command(words))
        while self._session.id in self.server.stepping.sessions:
            self.server.stepping.run()
        reader = hiredis.Reader()
        reader.feed(b"".join(self._session.out))
        self._session.out.clear()
        self._session.out_bytes = 0
        self.server.outgoing.clear()
        reply = reader.gets()
        if isinstance(reply, hiredis.ReplyError):
            raise AssertionError(f"{words[0].decode()} replies {reply} {self.last_log_line()}")
        return reply

    def turn(self) -> None:
        self.server.begin_turn(self.keyspace.now_ms + 100)

    def last_log_line(self) -> str:
        lines = [effect.text for effect in self.server.effects if isinstance(effect, LogLine)]
        return lines[-1].strip().rpartition("\n")[2] if lines else ""

    # --- files -------------------------------------------------------------------------------------

    def start_snapshot(self, *, as_commands: bool = False, compress: bool = True) -> SnapshotEncoder:
        if as_commands:
            return SnapshotEncoder(self.keyspace, AofWriter())
        return SnapshotEncoder.rdb(self.keyspace, {}, compress=compress)

    def load_snapshot(self, data: bytes) -> None:
        loader = RdbLoader(self.keyspace)
        for start in range(0, len(data), STEP_BYTES):
            loader.feed(data[start : start + STEP_BYTES])
        expect(loader.reader.finished, "the snapshot is cut short")

    def start_aof(self) -> None:
        self.server.aof.record(AofMode.ON, recording=True)

    def take_aof(self) -> bytes:
        return b"".join(each.data for each in self.server.take_effects() if isinstance(each, AppendToAof))

    def load_aof(self, data: bytes) -> None:
        session = self.server.replay.new_session(0, "", lambda reply: None)
        for argv in _commands_in(data):
            errors = errors_in(self.server.replay.apply(session, argv))
            expect(not errors, f"{argv[0].decode()} in the AOF replies {errors}")

    # --- other nodes -------------------------------------------------------------------------------

    def follow(self, primary: Node) -> Callable[[], None]:
        """Become a replica, and return a function that runs both nodes until this one has caught up."""
        self.server.follow_primary("127.0.0.1", 6379)
        peer = primary.server.connect("127.0.0.1:50001", "127.0.0.1:6379")
        link = self.server.replication.primary_link
        assert link is not None

        def catch_up() -> None:
            for _ in range(SYNC_TURNS):
                primary.turn()
                self.turn()
                data, peer.out_bytes = b"".join(peer.out), 0
                peer.out.clear()
                if data:
                    link.received(data)
                for effect in [each for each in self.server.effects if not isinstance(each, LogLine)]:
                    self.server.effects.remove(effect)
                    if isinstance(effect, OpenPrimaryLink):
                        expect(not effect.delay_ms, f"the replica gives up: {self.last_log_line()}")
                        link.opened()
                    elif isinstance(effect, SendToPrimary):
                        primary.server.receive(peer, effect.data)
                if link.is_connected and link.offset == primary.server.replication.stream.history.offset:
                    return
            raise AssertionError(f"the replica does not catch up: {self.last_log_line()}")

        return catch_up

    def start_export(self, *, as_rdb: bool = True) -> SlotSnapshot:
        """Without `as_rdb`, the export is the one for Valkey."""
        return SlotSnapshot(self.keyspace, ALL_SLOTS, as_rdb=as_rdb)

    def load_export(self, data: bytes) -> None:
        server = self.server
        loader = SlotLoader(
            server.context, server.table, server.replay, server.propagation, server.doubt_log, ALL_SLOTS
        )
        for argv in _commands_in(data):
            if argv[:3] == [b"CLUSTER", b"SYNCSLOTS", protocol.RDB]:
                loader.load(argv[3])
            else:
                loader.apply(argv)
        loader.end_snapshot()


def rest_of(snapshot: Job) -> bytes:
    parts = []
    while not snapshot.done:
        parts.append(snapshot.step(STEP_BYTES))
    return b"".join(parts)


def _commands_in(data: bytes) -> Iterable[list[bytes]]:
    return (argv for argv, _ in AofReader().feed(data))

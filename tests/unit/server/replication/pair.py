"""A primary and a replica in memory. The test delivers the bytes between them."""

from __future__ import annotations

from collections import deque
from random import Random

from shoal.node import builtin_commands
from shoal.node.resp.writer import encode_command
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from shoal.node.server.state.effects import ClosePrimaryLink, CloseSession, OpenPrimaryLink, SendToPrimary
from shoal.node.server.state.session import Session

builtin_commands.load()
NOW_MS = 1_700_000_000_000


class Pair:
    """A primary, a replica and the bytes in flight between them."""

    def __init__(self, seed: int = 1, **directives: object) -> None:
        self.now_ms = NOW_MS
        self.primary = make_server(seed, **directives)
        self.replica = make_server(seed + 1, **directives)
        self.client = self.primary.connect("127.0.0.1:50000", "127.0.0.1:6379")
        self.at_primary: Session | None = None
        """The replica's session on the primary, once connected."""
        self.link = 0
        self.to_replica: deque[bytes] = deque()

    def write(self, *argv: bytes) -> None:
        self.primary.receive(self.client, encode_command(argv))
        self.client.out.clear()

    def turn(self) -> None:
        """Run a turn on both. The primary's output is queued; the replica's arrives at once."""
        self.now_ms += 100
        for server in (self.primary, self.replica):
            server.begin_turn(self.now_ms)
        self.perform_effects()

    def perform_effects(self) -> None:
        while self.replica.effects:
            effect = self.replica.effects.pop(0)
            if isinstance(effect, OpenPrimaryLink):
                self.link = effect.link
                self.at_primary = self.primary.connect("127.0.0.1:50001", "127.0.0.1:6379")
                primary_link = self.replica.replication.link_by_id(effect.link)
                assert primary_link is not None
                primary_link.opened()
            elif isinstance(effect, SendToPrimary) and self.at_primary is not None:
                self.primary.receive(self.at_primary, effect.data)
            elif isinstance(effect, ClosePrimaryLink):
                self.disconnect()
        for effect in self.primary.effects:
            if isinstance(effect, CloseSession) and effect.session is self.at_primary:
                self.cut()
        self.primary.effects.clear()
        if self.at_primary is not None:
            self.to_replica.extend(self.at_primary.out)
            self.at_primary.out.clear()
            self.at_primary.out_bytes = 0

    def deliver(self, size: int | None = None) -> None:
        """Deliver `size` queued bytes to the replica, or all of them."""
        data = b"".join(self.to_replica)
        self.to_replica.clear()
        now, later = (data, b"") if size is None else (data[:size], data[size:])
        if later:
            self.to_replica.append(later)
        primary_link = self.replica.replication.link_by_id(self.link)
        if now and primary_link is not None:
            primary_link.received(now)
        self.perform_effects()

    def cut(self) -> None:
        """Break the connection and lose the bytes in flight. The replica reconnects."""
        link = self.link
        self.disconnect()
        primary_link = self.replica.replication.link_by_id(link)
        if primary_link is not None:
            primary_link.closed("cut")
        self.perform_effects()

    def disconnect(self) -> None:
        if self.at_primary is not None:
            self.primary.disconnect(self.at_primary)
        self.at_primary = None
        self.to_replica.clear()

    def catch_up(self) -> None:
        """Run enough turns for the replica to catch up."""
        for _ in range(30):
            self.turn()
            self.deliver()


def make_server(seed: int, **directives: object) -> Server:
    config = Config(**directives)
    config.repl_diskless_sync_delay = 0
    config.replica_kept_copies = 0  # these servers have no disk
    return Server(config, Random(seed), lambda: 0, now_ms=NOW_MS, run_id="0" * 40)


def contents(server: Server) -> dict[tuple[int, bytes], object]:
    return {
        (database.index, key): bytes(value) if isinstance(value, bytes | bytearray) else list(value)
        for database in server.keyspace.databases
        for key in database.scan(0, 1000)[1]
        if (value := database.peek(key)) is not None
    }


def linked_pair() -> Pair:
    pair = Pair()
    pair.replica.follow_primary("127.0.0.1", 6379)
    pair.catch_up()
    assert pair.replica.replication.progress().primary_link_up
    return pair

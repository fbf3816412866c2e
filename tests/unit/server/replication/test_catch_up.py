"""A replica catches up from the backlog in bounded parts, in order, and eventually finishes."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node import builtin_commands
from shoal.node.resp.writer import encode_command
from shoal.node.server.commands.monitoring.info_sections import info_text
from shoal.node.server.config.config import Config
from shoal.node.server.config.directive_syntax import BufferLimit
from shoal.node.server.server import Server
from shoal.node.server.state.effects import CloseSession
from shoal.node.server.writes.replica import MAX_UNSENT_SNAPSHOT_BYTES
from shoal.node.server.writes.replication_stream import CATCH_UP_BYTES_PER_TURN

builtin_commands.load()
NOW_MS = 1_700_000_000_000
PART = CATCH_UP_BYTES_PER_TURN
WAITING = 20
"""The number of parts that a replica is behind when it goes online."""


class Primary:
    """A primary with one online replica that is far behind."""

    def __init__(self, *, partial: bool = False) -> None:
        self.now_ms = NOW_MS
        self.server = Server(Config(), Random(1), lambda: 0, now_ms=NOW_MS, run_id="0" * 40)
        self.server.config.repl_diskless_sync_delay = 0
        self.history = self.server.replication.history
        self.client = self.server.connect("127.0.0.1:50000", "127.0.0.1:6379")
        self.replica = self.server.connect("127.0.0.1:50001", "127.0.0.1:6379")
        self.received = b""
        if partial:
            self.history.keep_backlog(2 * WAITING * PART)
        else:
            self.replica_sends(b"REPLCONF", b"capa", b"eof")
            self.replica_sends(b"PSYNC", b"?", b"-1")
            self.turn()
            assert not self.server.replication.full_sync.diskless
        self.begin = self.history.offset
        self.stream = b""
        while self.history.offset < WAITING * PART:
            self.write(PART // 4)
        self.take()
        self.received = b""
        if partial:
            self.replica_sends(b"PSYNC", self.history.replid.encode(), b"%d" % (self.begin + 1))
        else:
            self.acknowledge(self.begin)
        self.take()

    def write(self, size: int) -> None:
        argv = (b"SET", b"key", Random(self.history.offset).randbytes(size))
        if not self.stream:
            self.stream += encode_command((b"SELECT", b"0"))
        self.stream += encode_command(argv)
        self.server.receive(self.client, encode_command(argv))
        self.client.out.clear()

    def replica_sends(self, *argv: bytes) -> None:
        self.server.receive(self.replica, encode_command(argv))

    def acknowledge(self, offset: int) -> None:
        self.replica_sends(b"REPLCONF", b"ACK", b"%d" % offset)

    def turn(self, *, reads: bool = True, ms: int = 1) -> int:
        """Run a turn, and return the number of bytes that the replica then reads."""
        self.now_ms += ms
        self.server.begin_turn(self.now_ms)
        for effect in self.server.effects:
            if isinstance(effect, CloseSession):
                self.server.disconnect(effect.session)
        self.server.effects.clear()
        return self.take() if reads else 0

    def take(self) -> int:
        sent = b"".join(self.replica.out)
        self.replica.out.clear()
        self.replica.out_bytes = 0
        self.received += sent
        return len(sent)

    def info(self, name: str) -> str:
        return dict(
            line.split(":", 1)
            for line in info_text(self.server, ["replication", "memory"]).splitlines()
            if ":" in line
        )[name]

    @property
    def is_catching_up(self) -> bool:
        return bool(self.server.replication.stream.catching_up)


def test_the_backlog_is_sent_in_parts_and_new_writes_do_not_overtake_it() -> None:
    primary = Primary()
    turns = 0
    while primary.is_catching_up:
        assert primary.turn() <= PART + 1000
        primary.write(100)
        turns += 1
    assert turns >= WAITING
    primary.take()
    assert primary.received == primary.stream
    primary.write(100)
    primary.take()
    assert primary.received == primary.stream, "later writes are sent directly"


@pytest.mark.slow
def test_catch_up_ends_even_if_each_turn_writes_more_than_a_part() -> None:
    primary = Primary()
    for _ in range(WAITING + 1):
        primary.write(3 * PART)
        primary.turn()
    assert not primary.is_catching_up
    assert primary.received == primary.stream


def test_a_partial_resync_is_also_sent_in_parts() -> None:
    primary = Primary(partial=True)
    assert len(primary.received) <= PART + 100
    primary.write(100)
    while primary.is_catching_up:
        assert primary.turn() <= PART + 1000
    answer, _, stream = primary.received.partition(b"\r\n")
    assert answer.startswith(b"+CONTINUE")
    assert stream == primary.stream


def test_a_stalled_replicas_gap_counts_against_its_output_limit() -> None:
    primary = Primary()
    config, gap = primary.server.config, primary.history.offset - primary.begin
    limit = BufferLimit(gap + 10 * PART, 0, 0)
    config.client_output_buffer_limit = config.client_output_buffer_limit | {"replica": limit}
    for _ in range(10):
        primary.turn(reads=False, ms=1000)
    assert primary.replica.out_bytes <= MAX_UNSENT_SNAPSHOT_BYTES + PART
    assert not primary.server.wants_turn
    assert not primary.replica.closing
    for _ in range(12):
        primary.write(PART)
    primary.turn(reads=False, ms=1000)
    assert primary.replica.closing
    assert not primary.is_catching_up
    assert len_of_backlog(primary) == config.repl_backlog_size, "nothing is kept for it any more"


def test_a_replica_disconnected_during_catch_up_gets_nothing_more() -> None:
    primary = Primary()
    primary.turn()
    primary.server.replication.psync_server.disconnect_replicas()
    primary.write(100)
    assert primary.take() == 0
    assert len(primary.received) < len(primary.stream)
    assert not primary.is_catching_up


def test_a_replica_disconnected_after_catch_up_gets_nothing_more() -> None:
    primary = Primary()
    while primary.is_catching_up:
        primary.turn()
    primary.server.replication.psync_server.disconnect_replicas()
    primary.write(100)
    assert primary.take() == 0


def test_the_server_wants_turns_until_the_replica_has_caught_up() -> None:
    primary = Primary()
    while primary.is_catching_up:
        assert primary.server.wants_turn
        primary.turn()
    assert not primary.server.wants_turn


def test_the_retained_backlog_shrinks_with_each_part() -> None:
    primary = Primary()
    before = len_of_backlog(primary)
    assert before >= (WAITING - 1) * PART
    for _ in range(5):
        primary.turn()
    assert len_of_backlog(primary) == before - 5 * PART
    assert int(primary.info("mem_total_replication_buffers")) == len_of_backlog(primary)


def test_a_replica_counts_only_up_to_its_acknowledged_offset() -> None:
    primary = Primary()
    replication = primary.server.replication
    assert "state=online" in primary.info("slave0")
    middle = primary.begin + PART
    primary.turn()
    primary.acknowledge(middle)
    assert primary.is_catching_up
    assert replication.stream.count_acknowledged(middle) == 1
    assert replication.stream.count_acknowledged(middle + 1) == 0


def len_of_backlog(primary: Primary) -> int:
    backlog = primary.history.backlog
    assert backlog is not None
    return len(backlog)


def test_a_replica_gets_a_write_before_the_client_gets_its_reply() -> None:
    primary = Primary()
    while primary.turn():
        pass
    primary.server.outgoing.clear()
    primary.write(1)
    assert primary.server.outgoing == [primary.replica, primary.client]

"""Diskless full syncs: sharing a snapshot, pacing and slow replicas."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import pytest

from shoal.cluster.effects import LogLine
from shoal.node import builtin_commands
from shoal.node.dataset.copies import CopyJob
from shoal.node.replication.psync_client import (
    SnapshotBegins,
)
from shoal.node.resp.writer import encode_command
from shoal.node.server.commands.monitoring.info_sections import info_text
from shoal.node.server.config.config import Config
from shoal.node.server.replication.diskless_transfer import (
    IDLE_BYTES_PER_TURN,
    MAX_BYTES_PER_TURN,
    MAX_PART_BYTES,
    MIN_BYTES_PER_TURN,
    MIN_PART_BYTES,
    QUIET_MS,
    turn_budget,
)
from shoal.node.server.server import Server
from shoal.node.server.state.effects import CloseSession
from tests.unit.server.replication.fake_replica import FakeReplica

builtin_commands.load()
NOW_MS = 1_700_000_000_000
KEYS = 40
VALUE = b"v" * 20_000


class Primary:
    """A server with some data, its clock, and a client that writes."""

    def __init__(self, *, delay: int = 5, max_replicas: int = 0) -> None:
        config = Config()
        config.repl_diskless_sync_delay = delay
        config.repl_diskless_sync_max_replicas = max_replicas
        self.now_ms = NOW_MS
        self.server = Server(config, Random(1), lambda: 0, now_ms=NOW_MS, run_id="0" * 40)
        self.client = self.server.connect("127.0.0.1:50000", "127.0.0.1:6379")
        for number in range(KEYS):
            self.write(b"SET", b"key:%d" % number, VALUE)

    def write(self, *argv: bytes) -> None:
        self.server.receive(self.client, encode_command(argv))
        self.client.out.clear()

    def turns(self, count: int, *replicas: FakeReplica, ms: int = 100) -> None:
        """Run `count` turns. The given replicas read after each."""
        for _ in range(count):
            self.now_ms += ms
            self.server.begin_turn(self.now_ms)
            for effect in self.server.effects:
                if isinstance(effect, CloseSession):
                    self.server.disconnect(effect.session)
            self.server.effects.clear()
            for replica in replicas:
                replica.take()

    def info(self) -> str:
        return info_text(self.server, ["replication", "persistence"])


class Replica(FakeReplica):
    def __init__(self, primary: Primary, *, port: int = 7000) -> None:
        super().__init__(primary.server, port)


def test_replicas_that_arrive_within_the_delay_share_a_snapshot() -> None:
    primary = Primary()
    first = Replica(primary)
    primary.turns(20, first)
    second = Replica(primary)
    primary.write(b"SET", b"key:0", b"before it begins")
    primary.turns(20, first, second)
    assert primary.info().count("state=wait_bgsave") == 2
    assert "rdb_bgsave_in_progress:0" in primary.info()
    assert not first.snapshot
    primary.turns(15, first, second)
    assert "state=send_bulk" in primary.info()
    primary.write(b"SET", b"key:1", b"while it is made")
    primary.turns(200, first, second)
    assert first.has_all
    assert second.snapshot == first.snapshot
    assert b"before it begins" in first.snapshot
    assert b"while it is made" not in first.snapshot
    for replica in (first, second):
        replica.acknowledge()
        replica.take()
        assert replica.stream.count(b"while it is made") == 1
    seen = [effect.text for effect in primary.server.effects if isinstance(effect, LogLine)]
    assert sum(text.startswith("Synchronization with replica") for text in seen) == 2
    assert primary.server.statistics.snapshots_begun == 1
    assert "rdb_bgsave_in_progress:0" in primary.info()


def test_waiting_replicas_get_keep_alives() -> None:
    primary = Primary(delay=60)
    replica = Replica(primary)
    primary.turns(100, replica)
    assert replica.raw.endswith(b"+OK\r\n" + 10 * b"\n")


def test_reaching_max_replicas_starts_the_snapshot() -> None:
    primary = Primary(max_replicas=2)
    first = Replica(primary)
    primary.turns(1, first)
    assert not first.snapshot
    second = Replica(primary)
    primary.turns(1, first, second)
    assert first.snapshot
    assert second.snapshot


def test_a_replica_can_join_until_the_first_part_is_sent() -> None:
    primary = Primary(delay=0)
    primary.server.config.rdb_key_save_delay = 1_000_000
    ask = [(b"REPLCONF", b"capa", b"eof"), (b"PSYNC", b"?", b"-1")]
    first, second = (primary.server.connect(f"127.0.0.1:{port}", "127.0.0.1:6379") for port in (7000, 7001))
    for argv in ask:
        primary.server.receive(first, encode_command(argv))
    primary.turns(5)
    primary.write(b"SET", b"key:0", b"after it was taken")
    for argv in ask:
        primary.server.receive(second, encode_command(argv))
    primary.server.config.rdb_key_save_delay = 0
    received = {first: b"", second: b""}
    for _ in range(300):
        primary.turns(1)
        for session in received:
            received[session] += b"".join(session.out).replace(b"\n\n", b"\n")
            session.out.clear()
            session.out_bytes = 0
    for session in received:
        primary.server.receive(session, encode_command((b"REPLCONF", b"ACK", b"1")))
        received[session] += b"".join(session.out)
    assert primary.server.statistics.snapshots_begun == 1
    seen = [data[data.index(b"+FULLRESYNC") :].replace(b"\r\n\n", b"\r\n") for data in received.values()]
    assert seen[0] == seen[1]
    assert seen[0].count(b"after it was taken") == 1
    assert seen[0].count(VALUE) == KEYS


def test_a_filtered_replica_gets_its_own_snapshot() -> None:
    primary = Primary()
    whole = Replica(primary)
    other = primary.server.connect("127.0.0.1:7001", "127.0.0.1:6379")
    for argv in (
        (b"REPLCONF", b"capa", b"eof", b"rdb-only", b"1", b"rdb-filter-only", b"functions"),
        (b"PSYNC", b"?", b"-1"),
    ):
        primary.server.receive(other, encode_command(argv))
    primary.turns(300, whole)
    assert whole.has_all
    assert primary.server.statistics.snapshots_begun == 2
    assert VALUE not in b"".join(other.out)


def test_a_replica_does_not_join_a_snapshot_whose_later_writes_have_left_the_backlog() -> None:
    primary = Primary(delay=0)
    primary.server.config.repl_backlog_size = 16 * 1024
    backup = FakeReplica(primary.server, 7001, b"rdb-only", b"1")
    for number in range(KEYS):
        primary.write(b"SET", b"late:%d" % number, VALUE)
    replica = Replica(primary)
    primary.turns(300, backup, replica)
    assert replica.has_all
    replica.acknowledge()
    primary.write(b"SET", b"last", b"after the sync")
    primary.turns(20, replica)
    assert b"after the sync" in replica.stream
    assert (replica.snapshot + replica.stream).count(b"late:") == KEYS


@pytest.mark.parametrize("is_last", [True, False])
def test_a_snapshot_continues_until_its_last_replica_leaves(*, is_last: bool) -> None:
    primary = Primary(delay=0, max_replicas=0)
    primary.server.config.repl_diskless_sync_delay = 1
    first, second = Replica(primary), Replica(primary, port=7001)
    primary.turns(15, first, second)
    assert first.snapshot
    assert not first.has_all
    first.leave()
    if is_last:
        second.leave()
        assert not primary.server.keyspace.snapshots
        assert "rdb_bgsave_in_progress:0" in primary.info()
        return
    primary.turns(200, second)
    assert second.has_all
    assert second.snapshot.count(VALUE) == KEYS


def test_a_stalled_replica_is_disconnected_and_the_others_continue() -> None:
    primary = Primary(delay=1)
    primary.server.config.repl_timeout = 10
    stuck, slow = Replica(primary), Replica(primary, port=7001)
    primary.turns(100, slow)
    assert not slow.has_all
    assert len(primary.server.replication.stream.attached) == 2
    while not slow.has_all:
        primary.turns(1, slow)
    assert [replica.session for replica in primary.server.replication.stream.attached] == [slow.session]
    assert slow.snapshot.count(VALUE) == KEYS
    assert stuck.session.closing


def test_a_slow_replica_does_not_time_out_while_it_reads() -> None:
    primary = Primary(delay=0)
    primary.server.config.repl_timeout = 10
    primary.write(b"SET", b"large", b"v" * 2_000_000)
    replica = Replica(primary)
    taken = 0
    while primary.server.keyspace.snapshots or replica.session.out_bytes:
        primary.turns(1, ms=5000)
        replica.session.out_bytes = max(0, replica.session.out_bytes - 10_000)
        taken += 1
    assert taken > 50
    assert not replica.session.closing
    primary.turns(5, ms=5000)
    assert replica.session.closing


def test_flushall_aborts_a_diskless_transfer() -> None:
    primary = Primary(delay=0)
    replica = Replica(primary)
    primary.turns(5, replica)
    assert replica.snapshot
    primary.write(b"FLUSHALL")
    primary.turns(1)
    assert replica.session.closing
    assert not primary.server.keyspace.snapshots


def test_keys_written_early_still_count_towards_the_key_save_delay() -> None:
    primary = Primary(delay=0)
    primary.server.config.rdb_key_save_delay = 1_000_000
    replica = Replica(primary)
    primary.turns(5, replica)
    assert not replica.snapshot
    for number in range(KEYS):
        primary.write(b"SET", b"key:%d" % number, b"new")
    primary.turns(KEYS * 10 - 20, replica)
    assert replica.raw.count(VALUE) == KEYS
    assert not replica.has_all
    primary.turns(30, replica)
    assert replica.has_all


def test_removing_the_key_save_delay_speeds_up_a_running_snapshot() -> None:
    primary = Primary(delay=0)
    primary.server.config.rdb_key_save_delay = 1_000_000_000
    replica = Replica(primary)
    primary.turns(5, replica)
    primary.server.config.rdb_key_save_delay = 0
    primary.turns(200, replica)
    assert replica.has_all


def test_the_turn_budget_grows_with_client_input_up_to_a_limit() -> None:
    assert turn_budget(0, quiet_ms=QUIET_MS + 1) == IDLE_BYTES_PER_TURN
    for received in (0, 1, MIN_BYTES_PER_TURN):
        assert turn_budget(received, quiet_ms=0) == MIN_BYTES_PER_TURN
    assert turn_budget(10_000, quiet_ms=0) == 10_000
    assert turn_budget(1 << 30, quiet_ms=0) == MAX_BYTES_PER_TURN


@pytest.mark.slow
def test_an_idle_turn_encodes_more_than_a_busy_one() -> None:
    primary = Primary(delay=0)
    primary.write(b"FLUSHALL")
    for number in range(20_000):
        primary.write(b"SET", b"small:%d" % number, b"v")
    replica = Replica(primary)
    primary.turns(1, replica)
    [iterator] = primary.server.keyspace.snapshots
    seen = [iterator.keys_written]
    for is_busy in (False, True):
        for _ in range(8):
            if is_busy:
                primary.write(b"SET", b"new", b"v")
            primary.turns(1, replica)
        seen.append(iterator.keys_written)
    idle, busy = (now - before for before, now in pairwise(seen))
    assert idle > 3 * busy > 0


@pytest.mark.slow
@pytest.mark.parametrize("changed", [b"other", b"small"])
def test_keys_written_early_count_against_the_turn_budget(*, changed: bytes) -> None:
    primary = Primary(delay=0)
    primary.write(b"FLUSHALL")
    for number in range(5000):
        primary.write(b"SET", b"small:%05d" % number, b"v" * 50)
    replica = Replica(primary)
    [iterator] = primary.server.keyspace.snapshots
    primary.turns(1, replica)
    primary.write(b"PING")
    primary.turns(1, replica)
    before = iterator.keys_written
    for turn in range(10):
        for number in range(20):
            primary.write(b"SET", b"%b:%05d" % (changed, turn * 20 + number), b"v")
        primary.turns(1, replica)
    size = len(b"small:00000") + 50 + 3
    assert iterator.keys_written - before == pytest.approx(10 * MIN_BYTES_PER_TURN / size, rel=0.05)


@pytest.mark.slow
def test_parts_after_the_first_are_batched() -> None:
    primary = Primary(delay=0)
    primary.write(b"FLUSHALL")
    for number in range(20_000):
        primary.write(b"SET", b"small:%d" % number, b"v")
    replica, sizes = Replica(primary), list[int]()
    while primary.server.keyspace.snapshots:
        before = len(replica.raw)
        primary.turns(1, replica)
        primary.write(b"SET", b"new", b"v")
        sizes.append(len(replica.raw) - before)
    assert sizes[0] > 0
    assert 0 in sizes
    assert min(size for size in sizes[1:-1] if size) >= MIN_PART_BYTES


def test_data_buffered_for_a_stalled_replica_is_sent_in_parts() -> None:
    primary = Primary(delay=0)
    replica = Replica(primary)
    while primary.server.replication.full_sync.wants_turn:
        primary.turns(1)
    for number in range(KEYS):
        primary.write(b"SET", b"key:%d" % number, b"new")
        primary.turns(1)
    replica.take()
    assert replica.snapshot.count(VALUE) < KEYS // 2
    while not replica.has_all:
        before = len(replica.raw)
        primary.turns(1, replica)
        assert len(replica.raw) - before < MAX_PART_BYTES + 2 * len(VALUE)
    assert replica.snapshot.count(VALUE) == KEYS


def test_fullresync_reports_the_offset_of_the_snapshot() -> None:
    primary = Primary()
    first = Replica(primary)
    primary.turns(10, first)
    primary.write(b"SET", b"key:0", b"counted")
    offset = primary.server.replication.history.offset
    primary.turns(45, first)
    begun = next(event for event in first.events if isinstance(event, SnapshotBegins))
    assert begun.offset == offset


def test_info_reports_snapshot_progress_and_copied_bytes() -> None:
    primary = Primary(delay=0)
    assert "current_save_keys_total:0" in primary.info()
    primary.server.config.rdb_key_save_delay = 1_000_000
    replica = Replica(primary)
    primary.turns(5, replica)
    assert "current_cow_size:0" in primary.info()
    primary.write(b"APPEND", b"key:0", b"more")
    found = dict(line.split(":", 1) for line in primary.info().splitlines() if ":" in line)
    assert found["current_save_keys_total"] == str(KEYS)
    assert found["current_save_keys_processed"] == "1"
    assert found["current_fork_perc"] == "2.50"
    assert len(VALUE) < int(found["current_cow_size"]) < len(VALUE) + 100


def overwrite_all(primary: Primary) -> None:
    for number in range(KEYS):
        primary.write(b"SET", b"key:%d" % number, VALUE)


def stalled_replica(primary: Primary, port: int = 7000) -> Replica:
    """A replica that reads nothing, while all keys change."""
    replica = Replica(primary, port=port)
    primary.turns(2)
    overwrite_all(primary)
    return replica


def test_a_full_sync_over_maxmemory_copies_is_given_up_and_its_retries_wait_longer() -> None:
    primary = Primary(delay=0)
    primary.server.config.maxmemory_copies = KEYS * len(VALUE) // 2
    for patience_turns in (0, 20, 40):
        replica = stalled_replica(primary)
        assert primary.server.keyspace.copies.held_by(CopyJob.FULL_SYNC) > KEYS * len(VALUE)
        turns = 0
        while primary.server.replication.full_sync.diskless:
            primary.turns(1)
            turns += 1
        assert abs(turns - patience_turns) < 5
        assert replica.session.id not in primary.server.sessions
        assert not primary.server.keyspace.copies.held_bytes
    assert len(primary.server.keyspace) == KEYS


def test_the_retry_of_a_full_sync_may_exceed_maxmemory_copies_while_it_makes_progress() -> None:
    primary = Primary(delay=0)
    primary.server.config.maxmemory_copies = 1
    stalled_replica(primary)
    primary.turns(2)
    retry = stalled_replica(primary)
    for _ in range(15):
        primary.turns(9)
        primary.turns(1, retry)
    assert retry.session.id in primary.server.sessions
    assert not primary.server.replication.full_sync.diskless
    assert not primary.server.keyspace.copies.failures


def test_only_the_replica_that_is_behind_is_given_up_for_the_copies() -> None:
    primary = Primary(max_replicas=2)
    stalled, reading = Replica(primary), Replica(primary, port=7001)
    primary.turns(30, reading)
    primary.server.config.maxmemory_copies = KEYS * len(VALUE) // 2
    overwrite_all(primary)
    primary.turns(30, reading)
    assert stalled.session.id not in primary.server.sessions
    assert reading.session.id in primary.server.sessions
    assert not primary.server.replication.full_sync.diskless

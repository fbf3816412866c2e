"""Replication between two servers in memory. The test delivers the bytes, in pieces of any size."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from shoal.node import builtin_commands
from shoal.node.persistence.dump_payload import dump
from shoal.node.resp.writer import encode_command
from shoal.node.server.commands.monitoring.info_sections import info_text
from shoal.node.server.state.effects import ClosePrimaryLink, CloseSession
from tests.unit.server.client import Client, fields
from tests.unit.server.replication.pair import Pair, contents, linked_pair, make_server

builtin_commands.load()


keys = st.sampled_from([b"a", b"b", b"c"])
steps = st.one_of(
    st.tuples(st.just("set"), keys, st.binary(max_size=20)),
    st.tuples(st.just("append"), keys, st.binary(max_size=20)),
    st.tuples(st.just("delete"), keys),
    st.tuples(st.just("select"), st.integers(0, 3)),
    st.tuples(st.just("transaction"), keys),
    st.tuples(st.just("flush")),
    st.tuples(st.just("turn")),
    st.tuples(st.just("deliver"), st.integers(1, 300)),
    st.tuples(st.just("cut")),
    st.tuples(st.just("follow")),
)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(st.lists(steps, max_size=60))
def test_a_replica_converges_after_any_sequence_of_events(
    script: list[tuple[object, ...]],
) -> None:
    pair = Pair()
    for step in script:
        match step:
            case ("set", bytes(key), bytes(value)):
                pair.write(b"SET", key, value)
            case ("append", bytes(key), bytes(value)):
                pair.write(b"APPEND", key, value)
            case ("delete", bytes(key)):
                pair.write(b"DEL", key)
            case ("select", int(index)):
                pair.write(b"SELECT", b"%d" % index)
            case ("transaction", bytes(key)):
                for argv in ((b"MULTI",), (b"APPEND", key, b"x"), (b"SET", b"d", b"1"), (b"EXEC",)):
                    pair.write(*argv)
            case ("flush",):
                pair.write(b"FLUSHDB")
            case ("turn",):
                pair.turn()
            case ("deliver", int(size)):
                pair.deliver(size)
            case ("cut",):
                pair.cut()
            case ("follow",):
                pair.replica.follow_primary("127.0.0.1", 6379)
                pair.perform_effects()
    pair.replica.follow_primary("127.0.0.1", 6379)
    pair.catch_up()
    primary, replica = pair.primary.replication, pair.replica.replication
    assert contents(pair.replica) == contents(pair.primary)
    assert (replica.history.replid, replica.history.offset) == (
        primary.history.replid,
        primary.history.offset,
    )


@pytest.mark.slow
@pytest.mark.parametrize("missing", range(1, 60))
def test_an_incomplete_transaction_has_no_effect(missing: int) -> None:
    """A node promoted in the middle of one has neither its writes nor its bytes in the offset."""
    pair = linked_pair()
    before = pair.replica.replication.history.offset
    for argv in ((b"MULTI",), (b"SET", b"a", b"1"), (b"SET", b"b", b"2"), (b"EXEC",)):
        pair.write(*argv)
    pair.perform_effects()
    pair.deliver(sum(map(len, pair.to_replica)) - missing)
    pair.replica.become_primary()
    selected = len(encode_command((b"SELECT", b"0")))
    assert contents(pair.replica) == {}
    assert pair.replica.replication.history.offset in (before, before + selected)


def test_a_replica_keeps_its_data_until_the_snapshot_is_complete() -> None:
    pair = Pair()
    pair.write(b"SET", b"new", b"x" * 1000)
    client = pair.replica.connect("127.0.0.1:50002", "127.0.0.1:6379")
    pair.replica.receive(client, encode_command((b"SET", b"old", b"1")))
    pair.replica.follow_primary("127.0.0.1", 6379)
    pair.perform_effects()
    for _ in range(20):
        pair.turn()
        pair.deliver(100)
        incoming = pair.replica.replication.primary_link and pair.replica.replication.primary_link.incoming
        if incoming is not None and incoming.received > 200:
            break
    assert incoming is not None
    assert contents(pair.replica) == {(0, b"old"): b"1"}
    assert "async_loading:1" in info_text(pair.replica, ["persistence"])
    pair.catch_up()
    assert "async_loading:0" in info_text(pair.replica, ["persistence"])
    assert set(contents(pair.replica)) == {(0, b"new")}


def test_a_replica_hides_an_expired_key_until_the_primary_deletes_it() -> None:
    pair = linked_pair()
    pair.write(b"SET", b"key", b"value", b"PX", b"250")
    pair.perform_effects()
    pair.deliver()
    tables = pair.replica.keyspace.databases[0]
    pair.now_ms += 1000
    pair.replica.begin_turn(pair.now_ms)
    assert tables.peek(b"key") is None
    assert len(tables) == 1
    pair.catch_up()
    assert len(tables) == 0
    assert pair.replica.replication.history.offset == pair.primary.replication.history.offset


def test_del_removes_a_hidden_expired_key_on_a_writable_replica() -> None:
    pair = linked_pair()
    pair.write(b"SET", b"key", b"value", b"PX", b"250")
    pair.perform_effects()
    pair.deliver()
    server = pair.replica
    server.config.replica_read_only = False
    server.begin_turn(pair.now_ms + 1000)
    client = server.connect("127.0.0.1:50002", "127.0.0.1:6380")
    for argv in ((b"EXISTS", b"key"), (b"DBSIZE",), (b"DEL", b"key"), (b"DBSIZE",)):
        server.receive(client, encode_command(argv))
    assert b"".join(client.out) == b":0\r\n:1\r\n:1\r\n:0\r\n"


def test_both_sides_close_a_silent_link() -> None:
    pair = linked_pair()
    pair.primary.begin_turn(pair.now_ms + 61_000)
    assert any(isinstance(effect, CloseSession) for effect in pair.primary.effects)
    link = pair.link
    pair.replica.begin_turn(pair.now_ms + 61_000)
    assert ClosePrimaryLink(link) in pair.replica.effects


def test_a_replica_over_its_output_limit_is_disconnected() -> None:
    pair = linked_pair()
    pair.primary.config.change([("client-output-buffer-limit", ["replica", "2mb", "0", "0"])])
    for _ in range(3):
        pair.write(b"SET", b"key", b"v" * 1_000_000)
    pair.primary.begin_turn(pair.now_ms + 1000)
    assert any(isinstance(effect, CloseSession) for effect in pair.primary.effects)


def test_an_unused_backlog_is_dropped_and_its_id_with_it() -> None:
    pair = linked_pair()
    replid = pair.primary.replication.history.replid
    pair.replica.become_primary()
    pair.perform_effects()
    pair.primary.begin_turn(pair.now_ms + 3_600_500)
    assert pair.primary.replication.history.backlog is None
    assert pair.primary.replication.history.replid != replid


def test_a_replica_that_triggers_a_reply_is_disconnected() -> None:
    pair = linked_pair()
    session = pair.at_primary
    assert session is not None
    pair.primary.receive(session, encode_command((b"PING",)))
    assert CloseSession(session) in pair.primary.effects
    assert not session.out


def test_commands_before_a_protocol_error_are_applied_once() -> None:
    pair = linked_pair()
    pair.write(b"INCR", b"counter")
    pair.perform_effects()
    pair.to_replica.append(b"INCR counter\r\n")
    pair.deliver()
    assert pair.replica.replication.history.offset == pair.primary.replication.history.offset
    pair.catch_up()
    assert contents(pair.replica) == {(0, b"counter"): b"1"}


@pytest.mark.slow
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("argv", [(b"FROM.THE.FUTURE", b"a"), (b"SET", b"a", b"after", b"FUTURE")])
def test_an_unknown_command_or_option_forces_a_full_sync(
    argv: tuple[bytes, ...], in_transaction: bool
) -> None:
    pair = linked_pair()
    pair.write(b"SET", b"a", b"before")
    pair.perform_effects()
    unknown = encode_command(argv)
    if in_transaction and argv[0] == b"SET":
        unknown += encode_command((b"EXEC",))  # options are parsed only when the command runs
    pair.to_replica.append(encode_command((b"MULTI",)) + unknown if in_transaction else unknown)
    pair.deliver()
    assert not pair.replica.replication.progress().primary_link_up
    assert pair.replica.replication.history.offset == pair.primary.replication.history.offset
    assert contents(pair.replica) == {(0, b"a"): b"before"}
    pair.catch_up()
    assert pair.replica.replication.progress().primary_link_up
    assert pair.primary.replication.psync_server.requested_full_syncs == 2, "a second full sync follows"


@pytest.mark.parametrize("ttl", [b"0", b"9000"])
def test_a_payload_without_a_checksum_is_restored_and_propagated_with_one(ttl: bytes) -> None:
    pair = linked_pair()
    payload = dump(b"value")
    pair.write(b"RESTORE", b"key", ttl, payload[:-8] + bytes(8))
    pair.perform_effects()
    assert payload in b"".join(pair.to_replica)
    pair.to_replica.append(encode_command((b"RESTORE", b"imported", ttl, payload[:-8] + bytes(8))))
    pair.deliver()
    assert contents(pair.replica) == {(0, b"key"): b"value", (0, b"imported"): b"value"}


@pytest.mark.parametrize("argv", [(b"SCAN", b"0", b"COUNT", b"1000"), (b"RANDOMKEY",)])
def test_keys_expired_by_a_scan_are_propagated_without_multi(argv: tuple[bytes, ...]) -> None:
    pair = linked_pair()
    for key in (b"a", b"b", b"c"):
        pair.write(b"SET", key, b"v", b"PX", b"5000")
    pair.catch_up()
    pair.primary.active_expiry.is_on = False
    pair.primary.begin_turn(pair.now_ms + 10_000)
    pair.write(*argv)
    pair.perform_effects()
    stream = b"".join(pair.to_replica)
    assert stream.count(b"DEL") == 3
    assert b"MULTI" not in stream


def test_config_resetstat_resets_the_sync_counters() -> None:
    pair = linked_pair()
    pair.cut()
    pair.catch_up()
    shown = info_text(pair.primary, ["stats"])
    assert "sync_full:1" in shown
    assert "sync_partial_ok:1" in shown
    pair.write(b"CONFIG", b"RESETSTAT")
    shown = info_text(pair.primary, ["stats"])
    assert "sync_full:0" in shown
    assert "sync_partial_ok:0" in shown


@pytest.mark.parametrize("in_cluster", [False, True])
def test_offsets_start_at_one_only_in_a_cluster(*, in_cluster: bool) -> None:
    server = make_server(1)
    server.config.cluster_enabled = in_cluster
    client = server.connect("127.0.0.1:50002", "127.0.0.1:6379")
    server.receive(client, encode_command((b"REPLCONF", b"capa", b"eof")))
    server.receive(client, encode_command((b"PSYNC", b"?", b"-1")))
    assert b"".join(client.out).split(b"\r\n")[1].endswith(b" %d" % in_cluster)


def test_keep_alives_do_not_corrupt_a_slow_snapshot() -> None:
    pair = Pair()
    for key in range(5):
        pair.write(b"SET", b"%d" % key, b"x" * key)
    pair.primary.config.rdb_key_save_delay = 1_500_000  # longer than a keep-alive waits
    pair.replica.follow_primary("127.0.0.1", 6379)
    for _ in range(100):
        pair.turn()
        pair.deliver()
    assert pair.replica.replication.progress().primary_link_up
    assert contents(pair.replica) == contents(pair.primary)
    assert pair.primary.replication.psync_server.requested_full_syncs == 1


def test_a_backlog_retained_for_a_full_sync_also_serves_partial_resyncs() -> None:
    pair = linked_pair()
    server, replication = pair.primary, pair.primary.replication
    backlog = replication.history.backlog
    assert backlog is not None
    size = server.config.repl_backlog_size = 1024
    backlog.resize(size)
    for key in range(3):
        pair.write(b"SET", b"%d" % key, b"")
    pair.catch_up()
    server.config.rdb_key_save_delay = 1_000_000
    slow = server.connect("127.0.0.1:50002", "127.0.0.1:6379")
    server.receive(slow, encode_command((b"REPLCONF", b"capa", b"eof")))
    server.receive(slow, encode_command((b"PSYNC", b"?", b"-1")))
    pair.cut()
    for number in range(100):
        pair.write(b"SET", b"key", b"%0100d" % number)
    assert len(backlog) > 100 * 100 > size
    pair.catch_up()
    assert (replication.psync_server.requested_full_syncs, replication.psync_server.partial_syncs) == (2, 1)
    assert contents(pair.replica) == contents(pair.primary)
    replication.psync_server.forget(slow)
    assert len(backlog) == size


def test_the_stream_follows_a_snapshot_without_a_gap() -> None:
    pair = Pair()
    pair.write(b"SET", b"key", b"before")
    server = pair.primary
    client = server.connect("127.0.0.1:50002", "127.0.0.1:6379")
    server.receive(client, encode_command((b"REPLCONF", b"capa", b"eof")))
    server.receive(client, encode_command((b"PSYNC", b"?", b"-1")))
    pair.write(b"SET", b"key", b"first")
    for _ in range(3):
        pair.turn()
    pair.write(b"SET", b"key", b"second")
    assert b"first" not in b"".join(client.out)
    server.receive(client, encode_command((b"REPLCONF", b"ACK", b"1")))
    pair.write(b"SET", b"key", b"third")
    received = b"".join(client.out)
    places = [received.index(value) for value in (b"before", b"first", b"second", b"third")]
    assert places == sorted(places)
    assert [received.count(value) for value in (b"first", b"second", b"third")] == [1, 1, 1]


def test_a_paused_replica_holds_back_the_replication_stream() -> None:
    pair = linked_pair()
    operator = pair.replica.connect("127.0.0.1:50002", "127.0.0.1:6380")
    pair.replica.receive(operator, encode_command([b"CLIENT", b"PAUSE", b"100000", b"WRITE"]))
    before = pair.replica.replication.history.offset
    for value in (b"1", b"2"):
        pair.write(b"SET", b"k", value)
        pair.turn()
        pair.deliver()
    shown = fields(info_text(pair.replica, ["replication"]))
    assert int(shown["slave_repl_offset"]) == before
    assert int(shown["slave_read_repl_offset"]) == pair.primary.replication.history.offset
    assert contents(pair.replica) != contents(pair.primary)
    pair.replica.receive(operator, encode_command([b"CLIENT", b"UNPAUSE"]))
    pair.turn()
    assert contents(pair.replica) == contents(pair.primary)
    assert pair.replica.replication.history.offset == pair.primary.replication.history.offset


@pytest.mark.slow
@pytest.mark.parametrize(
    "limit",
    [
        (b"proto-max-bulk-len", b"1mb"),
        (b"client-query-buffer-limit", b"1mb"),
        (b"requirepass", b"secret"),
    ],
)
@pytest.mark.parametrize("is_linked", [True, False], ids=["later", "before"])
def test_client_limits_do_not_apply_to_the_primary_link(
    limit: tuple[bytes, bytes], *, is_linked: bool
) -> None:
    pair = linked_pair() if is_linked else Pair()
    client = pair.replica.connect("127.0.0.1:50002", "127.0.0.1:6379")
    pair.replica.receive(client, encode_command((b"CONFIG", b"SET", *limit)))
    assert client.out == [b"+OK\r\n"]
    pair.replica.follow_primary("127.0.0.1", 6379)
    pair.catch_up()
    pair.write(b"SET", b"large", bytes(3 << 20))
    pair.catch_up()
    assert contents(pair.replica) == contents(pair.primary) != {}
    assert pair.primary.replication.psync_server.requested_full_syncs == 1


def test_a_replica_builds_the_long_strings_that_its_primary_has_accepted() -> None:
    pair = linked_pair()
    client = pair.replica.connect("127.0.0.1:50002", "127.0.0.1:6379")
    pair.replica.receive(client, encode_command((b"CONFIG", b"SET", b"proto-max-bulk-len", b"1mb")))
    pair.write(b"SETRANGE", b"k", b"2000000", b"v")
    pair.write(b"APPEND", b"k", b"w")
    pair.write(b"SETBIT", b"k", b"17000000", b"1")
    pair.write(b"BITFIELD", b"k", b"SET", b"u8", b"#1500000", b"7", b"GET", b"u8", b"#3000000")
    pair.write(b"BITFIELD", b"k", b"SET", b"u8", b"#1500001", b"7")
    pair.catch_up()
    assert contents(pair.replica) == contents(pair.primary) != {}
    assert pair.primary.replication.psync_server.requested_full_syncs == 1


def test_empty_lines_of_a_replica_that_loads_keep_its_link_open() -> None:
    pair = linked_pair()
    primary, session = pair.primary, pair.at_primary
    timeout = primary.config.repl_timeout
    for second in range(2 * timeout):
        primary.begin_turn(pair.now_ms + second * 1000)
        primary.receive(session, b"\n")
    assert CloseSession(session) not in primary.effects
    primary.begin_turn(pair.now_ms + (3 * timeout + 1) * 1000)
    assert CloseSession(session) in primary.effects


def test_monitor_on_a_replica_shows_all_that_the_primary_sends() -> None:
    pair = linked_pair()
    watcher = Client(pair.replica, "127.0.0.1:7")
    watcher("MONITOR")
    lines = ["SET a 1", "MULTI", "INCR a", "EXEC"]
    pair.to_replica.append(b"".join(encode_command(line.encode().split()) for line in lines))
    pair.deliver()
    assert [line.partition("] ")[2].replace('"', "") for line in watcher.received()] == lines

"""Values that are too large to migrate in one message."""

from __future__ import annotations

from itertools import count
from random import Random
from unittest.mock import patch

import pytest
from hiredis import ReplyError

from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.dump_payload import dump
from shoal.node.server.cluster.migration.exporter import UNTHROTTLED_ABOVE_BYTES
from shoal.node.server.cluster.migration.slot_loader import SlotLoader
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from shoal.node.server.state.effects import SendToPeer
from tests.sim.migration.move import KEY, TAG, Move
from tests.sim.migration.workload import stream_with_large_groups
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import Node

LARGE = f"{tag_of(1)}large"
PAIRS = [word for number in range(6000) for word in (number, f"{number:050}")]
RANDOM_NAMES = [Random(seed).randbytes(20).hex() for seed in range(5000)]
SHAPES = {
    "string": [("SETRANGE", LARGE, 2_000_000, "x")],
    "hash": [("HSET", LARGE, *PAIRS)],
    "expiring-hash": [("HSETEX", LARGE, "EX", 1000, "FIELDS", 6000, *PAIRS)],
    "set": [("SADD", LARGE, *PAIRS)],
    "sorted-set": [("ZADD", LARGE, *PAIRS, "-inf", "a", 0.1, "b")],
    "list": [("RPUSH", LARGE, *PAIRS)],
    "long-elements": [("HSET", LARGE, number, "x" * 50_000) for number in range(31)],
    "stream": stream_with_large_groups(LARGE),
    "many-groups": [("XGROUP", "CREATE", LARGE, name, "5-1", "MKSTREAM") for name in RANDOM_NAMES],
    "array": [("ARMSET", LARGE, *PAIRS)],
    "json": [("JSON.SET", LARGE, "$", str(list(range(100_000))))],
}


def with_value(shape: str, replicas=(0, 0, 0), **directives) -> Move:
    move = Move(replicas, **directives)
    assert not any(isinstance(reply, ReplyError) for reply in move.ask_all(move.source, SHAPES[shape]))
    return move


def contents(move: Move, node: Node) -> list:
    """Return the digest, and all that it omits of a stream and that a snapshot keeps."""
    questions = [("READONLY",), ("DEBUG", "DIGEST"), ("XINFO", "STREAM", LARGE, "FULL", "COUNT", 0)]
    _, digest, stream = move.ask_all(node, questions)
    return [digest] if isinstance(stream, ReplyError) else [digest, _saved_fields(stream)]


def _saved_fields(reply):
    if not isinstance(reply, list):
        return reply
    unsaved = ("radix-tree-keys", "radix-tree-nodes", "active-time")
    return [
        _saved_fields(item) for name, item in zip([None, *reply], reply, strict=False) if name not in unsaved
    ]


def hold_in_large_value(move: Move) -> None:
    move.ask(move.source, "CONFIG", "SET", "rdb-key-save-delay", 50_000)
    move.start()
    move.run_until(lambda: move.status(move.source)["copied_bytes"] > 30_000, "a part is sent")
    move.ask(move.source, "CONFIG", "SET", "rdb-key-save-delay", 100_000_000)
    move.run(50)
    whole, part = (
        node.server.keyspace.databases[0].stored(LARGE.encode()) for node in (move.source, move.target)
    )
    assert len(dump(part)) < len(dump(whole))


@pytest.mark.parametrize("shape", SHAPES)
def test_a_large_value_reaches_the_targets_shard_in_bounded_chunks(shape):
    move = with_value(shape, (0, 1, 0))
    before = contents(move, move.source)
    sizes = []
    move.source.before_step = lambda node, step: isinstance(step, SendToPeer) and sizes.append(len(step.data))
    move.start()
    assert move.finish()["state"] == "success"
    assert [contents(move, node) for node in move.shards[1]] == [before, before]
    assert max(sizes) < 150_000 < sum(sizes)
    assert len(sizes) < 20 + sum(sizes) / 50_000


@pytest.mark.skipif(not IS_COMPILED, reason="a pure node runs every write in Python")
@pytest.mark.parametrize("shape", ["hash", "expiring-hash", "set", "sorted-set", "list", "stream"])
def test_the_target_runs_no_python_for_each_command(shape):
    move = with_value(shape)
    with patch.object(SlotLoader, "apply", autospec=True, side_effect=SlotLoader.apply) as apply:
        move.start()
        assert move.finish()["state"] == "success"
    assert apply.call_count <= (100 if shape == "stream" else 1)
    assert "cmdstat_x" not in move.ask(move.target, "INFO", "commandstats")


def test_a_full_sync_and_a_rewrite_in_the_middle_of_a_stream_lose_nothing():
    move = with_value("stream", (0, 1, 0), appendonly=True)
    move.ask(move.source, "XNACK", LARGE, "group", "FAIL", "IDS", 3, "1-900", "1-7", "1-500")
    hold_in_large_value(move)
    replica = move.shards[1][1]
    move.ask_all(move.target, [("DEBUG", "CHANGE-REPL-ID"), ("CLIENT", "KILL", "TYPE", "replica")])
    move.run_until(lambda: "sync_full:2" in move.ask(move.target, "INFO", "stats"), "a full sync starts")
    move.ask(move.target, "BGREWRITEAOF")
    move.ask_all(move.source, [("XACK", LARGE, "group", "1-1", "1-4000"), ("XADD", LARGE, "2-1", "a", "b")])
    move.run(1000)
    before = contents(move, move.source)
    assert move.finish()["state"] == "success"
    assert contents(move, move.target) == contents(move, replica) == before
    replica.kill()
    move.target.kill()
    move.target.start()
    move.run_until(lambda: move.ask_all(move.target, [("EXISTS", LARGE)]) == [1], "the AOF is loaded")
    assert contents(move, move.target) == before


@pytest.mark.parametrize(
    ("member", "command", "reason"),
    [
        (0, "CLUSTER MIGRATION CANCEL ALL", "cancelled"),
        (0, "CONFIG SET maxmemory {}", "OOM"),
        (1, "CLUSTER FAILOVER TAKEOVER", "failed"),
    ],
)
def test_an_interruption_leaves_no_part_of_a_value_behind(member, command, reason):
    move = with_value("hash", (0, 1, 0))
    before = contents(move, move.source)
    hold_in_large_value(move)
    nearly_full = EMPTY_SERVER_BYTES + move.target.server.keyspace.data_bytes + 100_000
    move.ask(move.shards[1][member], *command.format(nearly_full).split())
    move.assert_rolled_back(reason)
    assert contents(move, move.source) == before


def test_a_paused_target_stores_no_further_part_of_a_value():
    move = with_value("list")
    hold_in_large_value(move)
    changes = move.target.server.keyspace.changes
    move.ask(move.target, "CLIENT", "PAUSE", 500, "WRITE")
    move.ask(move.source, "CONFIG", "SET", "rdb-key-save-delay", 0)
    move.run(300)
    assert move.target.server.keyspace.changes == changes
    assert move.finish()["state"] == "success"


@pytest.mark.parametrize("write", ["APPEND {} y", "BITFIELD {} INCRBY u8 #1900000 1", "RENAME {0} {0}2"])
def test_a_write_to_a_string_that_is_half_sent_applies_once(write):
    move = with_value("string")
    hold_in_large_value(move)
    move.ask(move.source, *write.format(LARGE).split())
    before = contents(move, move.source)
    assert move.finish()["state"] == "success"
    assert contents(move, move.target) == before


def test_the_limits_for_clients_do_not_apply_to_the_restore_of_a_modules_value():
    limit = 1 << 20
    move = Move((0, 1, 0), appendonly=True, proto_max_bulk_len=limit, client_query_buffer_limit=limit)
    for number in range(12):
        attributes = f'{{"text": "{Random(number).randbytes(60_000).hex()}"}}'
        move.ask(move.source, "VADD", LARGE, "VALUES", 1, 1, number, "SETATTR", attributes)
    assert len(dump(move.source.server.keyspace.databases[0].stored(LARGE.encode()))) > limit
    move.start()
    assert move.finish()["state"] == "success"
    replica = move.shards[1][1]
    assert move.ask_all(replica, [("READONLY",), ("VCARD", LARGE)]) == ["OK", 12]
    assert "sync_full:1" in move.ask(move.target, "INFO", "stats")
    replica.kill()
    move.target.kill()
    move.target.start()
    move.run_until(lambda: move.ask_all(move.target, [("VCARD", LARGE)]) == [12], "the AOF is loaded")


def test_a_client_cannot_backdate_a_consumer():
    move = Move()
    move.ask(move.source, "XGROUP", "CREATE", LARGE, "group", 0, "MKSTREAM")
    move.ask(move.source, "XCLAIM", LARGE, "group", "reader", 0, "0-0", "IDLE", 50_000)
    (consumer,) = move.ask(move.source, "XINFO", "CONSUMERS", LARGE, "group")
    assert consumer[consumer.index("idle") + 1] < 50_000


@pytest.mark.parametrize(
    ("has_client", "written_bytes", "rests"),
    [(False, 1, False), (True, 1, True), (True, UNTHROTTLED_ABOVE_BYTES, False)],
)
def test_the_source_rests_only_for_clients_and_only_until_writes_pile_up(has_client, written_bytes, rests):
    move = Move()
    move.ask(move.source, "RPUSH", LARGE, *["x" * 300] * 6000)
    move.hold_in_snapshot()
    move.ask(move.source, "SET", KEY, "x" * written_bytes)
    client = move.connect(move.source)
    step_ms = 10
    sent_ms = []

    def record(node, step):
        if isinstance(step, SendToPeer) and b"RPUSH" in step.data:
            sent_ms.append(move.scheduler.now)
            if has_client:
                client.send(("GET", KEY))

    move.source.before_step = record
    move.source.clock_ns = count(step=step_ms * 1_000_000).__next__
    assert move.finish()["state"] == "success"
    assert (sent_ms[-1] - sent_ms[-6] >= 5 * step_ms) == rests


def test_large_values_move_in_pieces_while_they_change():
    move, sizes = Move((0, 1, 0)), []
    numbers, stream = range(5000), f"{TAG}stream"
    move.ask_all(
        move.source,
        [
            ("SET", f"{TAG}string", "x" * 2_000_000, "EX", 1000),
            ("HSET", f"{TAG}hash", *(item for number in numbers for item in (number, "x" * 300))),
            ("HEXPIRE", f"{TAG}hash", 1000, "FIELDS", 1, 7),
            ("RPUSH", f"{TAG}list", *["x" * 1000] * 2000),
            *(("XADD", stream, f"1-{number + 1}", "a", "x" * 100) for number in numbers),
            ("XGROUP", "CREATE", stream, "group", 0),
            ("XREADGROUP", "GROUP", "group", "reader", "COUNT", 3, "STREAMS", stream, ">"),
            ("XDEL", stream, "1-2", "1-5000"),
        ],
    )
    move.source.before_step = lambda node, step: isinstance(step, SendToPeer) and sizes.append(len(step.data))
    move.hold_in_snapshot()
    move.ask_all(
        move.source, [("APPEND", f"{TAG}string", "y"), ("HDEL", f"{TAG}hash", 1), ("LPOP", f"{TAG}list")]
    )
    questions = [
        ("DEBUG", "DIGEST"),
        ("READONLY",),
        ("XINFO", "GROUPS", stream),
        ("XPENDING", stream, "group"),
    ]
    before = move.ask_all(move.source, questions)
    assert move.finish()["state"] == "success"
    assert [move.ask_all(node, questions) for node in move.shards[1]] == [before, before]
    assert max(sizes) < 150_000


def test_the_step_that_reaches_a_large_value_sends_its_first_piece():
    move = Move()
    move.ask(move.source, "SET", KEY, "x" * 2_000_000)
    move.hold_in_snapshot()
    assert move.finish()["state"] == "success"


def test_a_large_value_after_short_strings_still_moves_in_small_pieces():
    move, sizes = Move(), []
    move.ask(move.source, "SET", tag_of(1), "x" * 2_000_000)
    move.source.before_step = lambda node, step: isinstance(step, SendToPeer) and sizes.append(len(step.data))
    move.hold_in_snapshot()
    assert move.finish()["state"] == "success"
    assert max(sizes) < 150_000

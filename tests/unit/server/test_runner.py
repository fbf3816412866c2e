"""The same things follow a command, whichever way it ran."""

from __future__ import annotations

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.state.effects import MigrateKeys
from tests.unit.server.client import World
from tests.unit.server.scripting.scripts import spin
from tests.unit.server.write_commands import LINES, encode_line

MORE_LINES = [
    "BLPOP la lb 0.005",
    "BLMOVE la lb LEFT RIGHT 0",
    "INCR la",
    "RANDOMKEY",
    "EVAL redis.call('RPUSH','la',1)redis.pcall('INCR','la')redis.call('SETEX','b',9,1) 0",
]
# The two handlers of SPOP with a count make different, equally fair draws.
SAME_LINES = [line.replace("SPOP s 2", "SPOP s") for line in LINES]
READS = st.tuples(
    st.integers(0, 2), st.lists(st.sampled_from(SAME_LINES) | st.sampled_from(MORE_LINES), max_size=5)
)


def outcome(reads, *, slowlog_us, is_fast):
    """Everything that the reads of three clients leave behind."""
    world = World(slowlog_log_slower_than=slowlog_us)
    server, history = world.server, world.server.replication.history
    history.keep_backlog(1 << 20)
    server.aof.record(AofMode.ON, recording=True)
    server.gates.measures_every_reply = not is_fast
    clients = [world.client() for _ in range(3)]
    assert bool(clients[0].closed_gates("SET")) is not is_fast
    for number, lines in reads:
        clients[number].send(b"".join(map(encode_line, lines)))
        world.pass_time(3)
    return {
        "replies": [b"".join(client.session.out) for client in clients],
        "write offsets": [client.session.write_offset for client in clients],
        "replication stream": history.backlog.read_from(1, history.offset),
        "AOF": server.aof.take(),
        "calls": [(entry.calls, entry.failed_calls) for entry in server.dispatcher.all_entries],
        "errors": server.statistics.error_counts,
        "slow log": [entry.arguments for entry in server.command_logs.slow.entries],
    }


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(st.lists(READS, max_size=8), st.sampled_from([0, 10_000]))
@example([(0, ["BLMOVE la lb LEFT RIGHT 0"]), (1, ["SET a v", "RPUSH la x y", "LPOP lb", "INCR la"])], 0)
@example([(0, ["SET short v PX 5"]), (1, MORE_LINES[-1:]), (2, ["SET a v", "GET short"])], 10_000)
def test_the_compiled_dispatcher_and_the_runner_have_the_same_outcome(reads, slowlog_us):
    fast, slow = (outcome(reads, slowlog_us=slowlog_us, is_fast=is_fast) for is_fast in (True, False))
    # WAIT may wait for more than a client's own writes: compiled code notes the end of a batch.
    for offset, exact in zip(fast.pop("write offsets"), slow.pop("write offsets"), strict=True):
        assert exact <= offset <= (len(fast["replication stream"]) if exact else 0)
    assert fast == slow


def test_blocked_clients_are_served_right_after_a_suspended_script():
    world = World()
    blocked, client = world.client(), world.client()
    blocked.send(b"BLPOP list 0\r\n")
    spin(world, client, "for i = 1, 3000000 do end return redis.call('rpush', 'list', 'x')")
    client.send(b"LPOP list\r\n")
    while world.server.wants_turn:
        world.pass_time(1)
    assert (blocked.received(), client.received()) == ([["list", "x"]], [1, None])


@pytest.mark.slow
def test_a_script_still_deletes_expired_keys_after_a_pause_has_begun():
    """If the key were only hidden, a replica would increment its old value."""
    world = World()
    server, client = world.server, world.client()
    server.aof.record(AofMode.ON, recording=True)
    server.active_expiry.is_on = False
    client("SET", "k", 5, "PX", 1)
    world.pass_time(2)
    spin(world, client, "for i = 1, 3000000 do end return redis.call('incr', 'k')")
    server.pause.failover_until_ms = server.keyspace.steady_ms + 60_000
    while server.suspension.is_suspended:
        world.pass_time(1)
    assert client.received() == [1]
    assert encode_line("DEL k") + encode_line("incr k") in server.aof.take()


def test_wait_after_migrate_covers_the_deletion():
    world = World()
    client, history = world.client(), world.server.replication.history
    history.keep_backlog(1 << 20)
    client("SET", "k", "v")
    before = history.offset
    client.send(b"MIGRATE 127.0.0.1 7001 k 0 1000\r\n")
    (request,) = [effect for effect in world.server.effects if isinstance(effect, MigrateKeys)]
    world.server.keys_in_flight.finish(request, [b"k"], None)
    assert client.session.write_offset == history.offset > before


def test_a_slow_script_is_logged_with_its_own_arguments():
    client = World(slowlog_log_slower_than=0).client()
    client("EVAL_RO", "return redis.call('get', 'k')", 0)
    assert [entry[3][0] for entry in client("SLOWLOG", "GET")] == ["EVAL_RO", "get"]

"""While MIGRATE has a key in flight, whatever may write it waits. Handoffs are in `tests/sim/migration`."""

from __future__ import annotations

from random import Random

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.dataset.digest import value_digest
from shoal.node.persistence.restore_keys_payload import MovingKey, pack
from shoal.node.server.cluster.migrate import FAILOVER_ERROR
from shoal.node.server.state.context import NodeStopped
from shoal.node.server.state.effects import MigrateKeys
from shoal.node.server.state.leaving_keys import IN_FLIGHT
from tests.cluster.stage import A, B
from tests.unit.implementations import grammar
from tests.unit.server.cluster.member import KEY, Member
from tests.unit.server.migration_source import Source, send

PUSH = "return redis.call('RPUSH', ARGV[1], 'new')"
EXISTS = "return redis.call('EXISTS', 'k')"
RULE = "TS.CREATE raw; TS.CREATE k; TS.CREATERULE raw k AGGREGATION sum 10; TS.ADD raw 1 5; TS.ADD raw 11 5"


@pytest.fixture
def source() -> Source:
    return Source(enable_debug_command="yes")


def function(flags: str, body: str) -> str:
    code = f"redis.register_function{{function_name='f', flags={{{flags}}}, callback=function() {body} end}}"
    return f'FUNCTION LOAD REPLACE "#!lua name=lib\n{code}"'


def test_a_scripts_write_to_an_undeclared_key_is_not_lost(source):
    source.run(f'RPUSH jobs old; EVAL "{PUSH}" 1 meta other')  # a cached script can run in compiled code
    request, client = source.migrate("jobs"), source.client()
    assert send(client, f'EVAL "{PUSH}" 1 meta jobs').received() == []
    source.arrive(request)
    assert client.received() == [1] and client("LRANGE", "jobs", 0, -1) == ["new"]
    assert list(request.keys[0].value) == [b"old"]


def test_a_compaction_does_not_write_to_a_destination_in_flight(source):
    source.run(f"{RULE}; CONFIG SET notify-keyspace-events KA")
    listener = source.client()
    listener("SUBSCRIBE", "__keyspace@0__:k")
    request, client = source.migrate("k"), source.client()
    assert send(client, "TS.ADD raw 21 1").received() == []
    source.arrive(request)
    assert client.received() == [21] and [event for *_, event in listener.received()] == ["del"]


def test_a_queued_swapdb_does_not_make_migrate_delete_another_key(source):
    source.run("SET k moves; SELECT 1; SET k stays")
    request, client = source.migrate("k"), source.client()
    send(client, "MULTI; SWAPDB 0 1; SET other 1; EXEC")
    source.arrive(request)
    assert source.run("GET k; SELECT 1; GET k") == ["stays", "OK", None]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setup", "writer"),
    [
        ("SET k v", "FLUSHALL"),
        ("SET k v", "MULTI; GET other; FLUSHDB; EXEC"),
        ("RPUSH k a", f'MULTI; SET other 1; EVAL "{PUSH}" 1 other k; EXEC'),
        ("RPUSH k a", f'EVAL "#!lua\n{PUSH}" 1 other k'),
        ("SET k v; " + function("", "return redis.call('DEL', 'k')"), "FCALL f 1 other"),
        ("SET k v; RPUSH l 1", "SORT l STORE other STORE k"),
        ("SET k v; GEOADD g 0 0 a", "GEORADIUS g 0 0 1 km STORE other STORE k"),
        ("SET k v; SELECT 1; SET other w", "SELECT 1; COPY other k DB 0 REPLACE"),
        ("SET k v", "MOVE k 1"),
        ("PFADD k a", "PFCOUNT k"),
        ("XADD k 1 f v; XGROUP CREATE k streams 0", "XREADGROUP GROUP streams streams STREAMS k >"),
        ("HSET k f v; FT.CREATE index SCHEMA f TEXT", "FT.DROPINDEX index DD"),
        (RULE, "TS.MADD raw 21 1"),
        (RULE, "TS.INCRBY raw 1 TIMESTAMP 21"),
        (RULE, "TS.DECRBY raw 1 TIMESTAMP 21"),
        (RULE, "TS.DEL raw 0 5"),
        (RULE, "RENAME raw renamed"),
        (RULE, "RENAMENX raw renamed"),
    ],
)
def test_a_writer_waits_until_the_key_is_released(source, setup, writer):
    source.run(setup)
    request, client = source.migrate("k"), source.client()
    assert len(send(client, writer).received()) == writer.count(";")
    source.server.keys_in_flight.finish(request, [], "IOERR")
    (reply,) = client.received()
    assert "ERR" not in str(reply)


@pytest.mark.parametrize(
    "commands",
    [
        "SET other 1",
        "PUBLISH k news",
        "MULTI; GET k; SET other 1; EXEC",
        "DEBUG RELOAD",
    ],
)
def test_what_cannot_write_the_key_does_not_wait(source, commands):
    source.run("SET k v")
    request = source.migrate("k")
    replies = source.run(commands)
    assert len(replies) == commands.count(";") + 1 and "ERR" not in str(replies)
    source.arrive(request)
    assert source.run("EXISTS k") == [0]


@pytest.mark.parametrize(
    "commands",
    [
        f'EVAL_RO "{EXISTS}" 0',
        f'EVAL "#!lua flags=no-writes\n{EXISTS}" 0',
        f'MULTI; EVAL_RO "{EXISTS}" 0; EXEC',
    ],
)
def test_a_read_only_script_waits_so_that_no_key_leaves_while_it_is_suspended(source, commands):
    source.run("SET k v")
    request, client = source.migrate("k"), source.client()
    assert len(send(client, commands).received()) == commands.count(";")
    source.arrive(request)
    assert client.received() in ([0], [[0]])


def test_a_queued_function_may_be_replaced_by_one_that_writes(source):
    source.run("SET k v; " + function("'no-writes'", "return 0"))
    client = send(source.client(), "MULTI; FCALL f 0")
    source.run(function("", "return redis.call('APPEND', 'k', 'new')"))
    request = source.migrate("k")
    assert send(client, "EXEC").received() == ["OK", "QUEUED"]
    source.arrive(request)
    assert client.received() == [[3]] and client("GET", "k") == "new"


def test_a_transaction_that_writes_is_not_suspended_while_a_key_is_in_flight(source):
    """Its SORT would be propagated after the deletion of the key that it has read."""
    source.run("SET w1 v; RPUSH ids 1")
    request = source.migrate("w1")
    client = send(source.client(), "MULTI; SORT ids GET w* STORE out; EVAL_RO 'return 1' 0; EXEC")
    assert client.received() == ["OK", "QUEUED", "QUEUED"]
    source.arrive(request)
    assert client.received() == [[1, 1]]
    assert client("LRANGE", "out", 0, -1) == [""]


@pytest.mark.parametrize("command", ["DEBUG POPULATE 1", "DEBUG RELOAD NOSAVE", "DEBUG LOADAOF"])
def test_debug_commands_that_would_change_the_dataset_are_refused(source, command):
    source.run("SET key:0 v")
    source.migrate("key:0")
    assert source.run(command) == [IN_FLIGHT]


@pytest.mark.parametrize("command", ["DEBUG RELOAD NOSAVE", "DEBUG LOADAOF"])
def test_a_load_is_refused_if_migrate_starts_in_the_same_turn(source, command):
    source.run("SET k v")
    client = send(source.client(), command)
    source.migrate("k")
    assert source.server.arbiter.admit(source.server.blocked.end_wait) is None
    assert client.received() == [IN_FLIGHT]


def test_a_batch_of_arriving_keys_is_refused_if_any_is_in_flight(source):
    source.run("SET {a}2 v")
    source.migrate("{a}2")
    batch = pack([MovingKey(key, 0, b"new") for key in (b"{a}1", b"{a}2")], replace=True)
    assert source.client()(*batch) == IN_FLIGHT
    assert source.client()(*pack([MovingKey(b"{a}1", 0, b"new")], replace=True)) == "OK"


# --- nobody starves ------------------------------------------------------------------------------------


def test_a_script_runs_between_two_pipelined_migrates(source):
    source.run("MSET a 1 b 2")
    send(source.client(), "MIGRATE host 1 a 0 1000; MIGRATE host 1 b 0 1000")
    (first,), script = source.started(), send(source.client(), f'EVAL "{PUSH}" 0 jobs')
    source.arrive(first)
    assert script.received() == [1] and [each.names for each in source.started()] == [[b"b"]]


def test_overlapping_migrates_make_way_for_a_script_and_then_overlap_again(source):
    source.run("MSET a 1 b 2 c 3 d 4")
    for keys in ("ac", "bd"):
        send(source.client(), "; ".join(f"MIGRATE host 1 {key} 0 1000" for key in keys))
    (first, second), script = source.started(), send(source.client(), f'EVAL "{PUSH}" 0 jobs')
    source.arrive(first)
    assert script.received() == [] and source.started() == []
    source.arrive(second)
    assert script.received() == [1] and [each.names for each in source.started()] == [[b"c"], [b"d"]]


# --- changes without a command -------------------------------------------------------------------------


@pytest.mark.parametrize("is_lazy", [False, True])
def test_keys_and_fields_expire_in_flight_and_what_is_sent_stays_whole(source, is_lazy):
    source.run("SET k v PX 50; HSET h f v; HPEXPIRE h 50 FIELDS 1 f")
    request = source.migrate("k", "h")
    source.server.active_expiry.is_on = not is_lazy
    source.pass_time(100)
    if is_lazy:
        assert source.run("GET k; HGETALL h") == [None, []]
    assert len(source.server.keyspace) == 0 and [len(each.value) for each in request.keys] == [1, 1]
    source.arrive(request)
    assert request.session.out == [b"+OK\r\n"] and not source.server.keyspace.held_values


def test_a_key_is_evicted_in_flight(source):
    source.run("SET k v")
    request = source.migrate("k")
    source.run("CONFIG SET maxmemory-policy allkeys-random maxmemory 1")
    source.pass_time(1)
    assert source.server.keyspace.evicted == 1
    source.arrive(request)
    assert request.session.out == [b"+OK\r\n"]


def test_a_write_to_a_key_that_expired_in_flight_is_not_sent_ahead_of_its_copy():
    member, slot = Member(A), key_slot(KEY)
    mover, writer = member.client(), member.client()
    member.set_cluster_ok(True)
    assert [mover("SET", KEY, "old", "PX", 50), mover("CLUSTER", "SETSLOT", slot, "MIGRATING", B)] == [
        "OK"
    ] * 2
    member.topology_changes()
    send(mover, f"MIGRATE 10.0.0.2 7000 {KEY.decode()} 0 1000 REPLACE")
    request = next(effect for effect in member.server.effects if isinstance(effect, MigrateKeys))
    member.pass_time(100)
    assert send(writer, f"SET {KEY.decode()} new").received() == []
    member.server.keys_in_flight.finish(request, [KEY], None)
    assert writer.received()[0].startswith("ASK")


def test_a_migrate_from_before_a_demotion_leaves_a_later_one_alone(source):
    source.run("SET k old")
    early = source.migrate("k")
    source.run("REPLICAOF host 2; REPLICAOF NO ONE; SET k new")
    source.migrate("k")
    source.arrive(early)
    assert FAILOVER_ERROR.encode() in early.session.out[0]
    assert source.run("GET k; DEL k") == ["new"]


# --- the guard -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("writer", ["TS.ADD raw 21 1", "RENAME raw renamed", "FLUSHALL", "SWAPDB 0 1"])
def test_a_write_that_is_declared_wrongly_stops_the_node(source, writer):
    source.run(RULE)
    source.migrate("k")
    source.server.table.find([word.encode() for word in writer.split()]).writes_any_key = False
    with pytest.raises(NodeStopped):
        source.run(writer)


def test_the_guard_costs_nothing_once_the_keys_have_left(source):
    source.run("SET k v")
    source.arrive(source.migrate("k"))
    assert not source.server.keyspace.databases[0].is_observed


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_generated_commands_leave_keys_in_flight_as_they_are(source, seed):
    rng, database = Random(seed), source.server.keyspace.databases[0]
    patterns = [pattern for kind in grammar.BY_TYPE.values() for pattern in kind]
    for _ in range(10):
        for _ in range(100):
            source.client().send(grammar.command(rng, patterns))
        keys = rng.sample(sorted(database.keys()), len(database) // 2)
        if not (keys := [key for key in keys if database.peek(key) is not None]):
            continue
        request, before = (
            source.migrate(*map(bytes.decode, keys)),
            [value_digest(database, key) for key in keys],
        )
        for _ in range(100):
            source.client().send(grammar.command(rng, patterns))
        assert [value_digest(database, key) for key in keys] == before
        source.arrive(request)

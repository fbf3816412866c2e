"""Observers and indexes hear of every change to their keys, and leave other keys to the compiled handlers."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.observers import ALL_CHANGES, Change
from shoal.node.dataset.types.hashes import HashValue
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.state.context import NodeStopped
from tests.unit.dataset.mirrors import Mirror, Mirrors, SomeContainers, Strings
from tests.unit.dataset.observing import named_events, observe
from tests.unit.implementations.grammar import BY_TYPE, CHOICES, command
from tests.unit.server.client import World
from tests.unit.server.replication.pair import Pair

COMMANDS = [
    pattern for patterns in BY_TYPE.values() for pattern in patterns if not pattern.startswith(("B", "XREAD"))
]
MORE_COMMANDS = [
    *("MOVE $key 0", "MOVE $key 1", "SELECT 0", "SELECT 1", "COPY $key $key DB 1 REPLACE", "SET $key $value"),
    *("LMOVE $list $list LEFT RIGHT", "SUNIONSTORE $key $set", "ZUNIONSTORE $key 1 $zset", "MULTI", "EXEC"),
    *("SORT $list ALPHA STORE $key", "SETRANGE $string 1 $value", "SETBIT $string 9 1", "EXEC", "EXEC"),
    *("HSETEX $hash PX $ttl FIELDS 1 $member $value", "HPERSIST $hash FIELDS 1 $member", "GETEX $key PX 1"),
    *("HPEXPIRE $hash 5 FIELDS 2 a b", "HSET $hash a 1", "EVAL redis.call('SET',KEYS[1],1) 1 $key"),
    *("XGROUP CREATE $stream g 0 MKSTREAM", "XREADGROUP GROUP g c STREAMS $stream >"),
]
WHOLE_DATABASES = ["SWAPDB 0 1", "SWAPDB 0 1", "FLUSHDB", "FLUSHALL ASYNC", "DEBUG RELOAD"]


def disturb(pair: Pair, rng: Random) -> None:
    """Make one change of a random kind on the primary, or have the replica sync again."""
    primary = pair.primary
    match rng.choices(["commands", "time", "restore", "databases", "evict", "sync"], [30, 8, 2, 3, 1, 1])[0]:
        case "commands":
            sources = rng.choices([COMMANDS, MORE_COMMANDS], [3, 1], k=rng.choice([1, 8]))
            primary.receive(pair.client, b"".join(command(rng, source) for source in sources))
        case "time":
            pair.turn()
        case "restore":
            existing = [key for key, _ in pair.client.db.items()]
            source = rng.choice(sorted(existing) or [b"missing"])
            target = rng.choice(CHOICES["$key"]).encode()
            script = b"redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]), 'REPLACE')"
            pair.write(b"EVAL", script, b"2", source, target)
        case "databases":
            pair.write(*rng.choice(WHOLE_DATABASES).encode().split())
        case "evict":
            pair.write(b"CONFIG", b"SET", b"maxmemory-policy", b"volatile-ttl", b"maxmemory", b"1")
            pair.write(b"SET", b"b", b"1")
            pair.write(b"CONFIG", b"SET", b"maxmemory", b"0")
        case "sync":
            pair.replica.become_primary()
            pair.replica.follow_primary("127.0.0.1", 6379)
            for _ in range(12):
                pair.turn()
                pair.deliver()
    pair.client.out.clear()
    pair.client.out_bytes = 0
    pair.perform_effects()
    pair.deliver()


@pytest.mark.slow
def test_an_index_always_equals_one_rebuilt_from_the_data() -> None:
    """`tests/sim/migration/test_key_events.py` does the same during migrations."""
    seen: set[object] = set()
    for seed in range(6):
        rng, pair = Random(seed), Pair(databases=2, enable_debug_command="yes")
        indexes = rng.sample([Mirror, SomeContainers, Strings], 1 + seed % 3)
        mirrors = [Mirrors(server.keyspace, indexes) for server in (pair.primary, pair.replica)]
        pair.replica.follow_primary("127.0.0.1", 6379)
        for _ in range(200):
            disturb(pair, rng)
            for each in mirrors:
                each.check()
        for server, each in zip((pair.primary, pair.replica), mirrors, strict=True):
            check_dataset(server.keyspace)
            seen |= each.events.seen
    causes = {"flushdb", "flushall", "swapdb", "sync", "reset", "evicted", "move_to", "restore"}
    assert seen >= causes | ALL_CHANGES


def test_an_index_that_is_added_later_starts_with_the_existing_keys() -> None:
    world = World()
    keyspace, client = world.server.keyspace, world.client()
    client("MSET", "a", 1, "b", 2)
    client("HSET", "h", "f", 1)
    keyspace.add_index(Strings)
    assert keyspace.databases[0].index_of(Strings).digests.keys() == {b"a", b"b"}


def test_an_observer_gets_the_events_of_its_prefix_and_type() -> None:
    world = World()
    events = named_events(world.server.keyspace, prefixes=[b"user:"], types=(HashValue,))
    client = world.client()
    for line in ("HSET user:1 f 1", "HSET item:1 f 1", "SET user:2 v", "HDEL user:1 f", "HSET use f 1"):
        client(*line.split())
    assert events == ["hset user:1", "hdel user:1", "del user:1"]


def test_a_failing_observer_stops_the_node_even_in_a_read() -> None:
    world = World()
    world.server.active_expiry.is_on = False
    world.client()("SET", "k", "v", "PX", 1)
    observe(world.server.keyspace, lambda event: 1 / 0, Change.EXPIRED)
    world.pass_time(2)
    with pytest.raises(NodeStopped, match="ZeroDivisionError"):
        world.client()("GET", "k")


@pytest.mark.skipif(not IS_COMPILED, reason="only the compiled implementation has two paths")
@pytest.mark.parametrize(
    ("setup", "in_python"),
    [
        (["CONFIG SET notify-keyspace-events Ex", "PSUBSCRIBE *"], []),
        (["CONFIG SET notify-keyspace-events Kh", "PSUBSCRIBE *"], []),
        (["CONFIG SET notify-keyspace-events Em", "PSUBSCRIBE *"], ["GET missing"]),
        (["CONFIG SET notify-keyspace-events KEA", "SUBSCRIBE __keyevent@0__:hdel"], []),
        (["CONFIG SET notify-keyspace-events KEA", "PSUBSCRIBE __keyevent@*__:expired"], []),
        (["CONFIG SET notify-keyspace-events KEA", "PSUBSCRIBE news:*"], []),
        (["CONFIG SET notify-keyspace-events KEA", "PSUBSCRIBE *", "PUNSUBSCRIBE"], []),
        (["CONFIG SET notify-keyspace-events KEA", "PSUBSCRIBE _*"], []),
        (["CLIENT TRACKING ON BCAST PREFIX a:"], []),
        (["CLIENT TRACKING ON", "GET b:1"], []),
        (["HEXPIRE h 100 FIELDS 1 f"], []),
    ],
)
def test_only_an_observed_miss_leaves_the_compiled_path(setup: list[str], in_python: list[str]) -> None:
    world, declined = World(), []
    world.server.keyspace.add_index(Mirror)
    other, client = world.client(), world.client()
    for line in ["SET a:1 1", "HSET h f 1", *setup]:
        other(*line.split())
    for line in ("SET a:1 2", "SET b:1 2", "HSET h f 2", "GET a:1", "GET missing"):
        entry = world.server.table.entries[line.split()[0].encode()]
        handler = entry.handler
        entry.handler = lambda *args, line=line, handler=handler: declined.append(line) or handler(*args)
        client(*line.split())
        entry.handler = handler
    assert declined == in_python

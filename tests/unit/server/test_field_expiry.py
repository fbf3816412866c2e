"""Hash field expiry in a server: background deletion, propagation, snapshots and replicas."""

from __future__ import annotations

import tracemalloc
from typing import NoReturn

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.dataset.expiry.field_expiry import EXPIRED_PER_ACCESS, expire_due_fields
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.persistence.aof_writer import commands_for
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.rdb_reader import RdbReader
from shoal.node.persistence.rdb_writer import RdbWriter
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.resp.parser import CommandParser
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.allocations import traced
from tests.unit.server.client import NOW_MS, Client, World, fields

LATER = NOW_MS + 1_000_000


@pytest.fixture
def world() -> World:
    return World(enable_debug_command="yes")


@pytest.fixture
def client(world: World) -> Client:
    return world.client()


@pytest.fixture
def propagated(world: World) -> list[tuple[bytes, ...]]:
    """Collects the propagated commands."""
    stream: list[tuple[bytes, ...]] = []
    aof = world.server.aof

    def append(operations, rendered):
        commands = CommandParser().feed(rendered)
        stream.extend(tuple(args) for args in commands if args[0] not in (b"MULTI", b"EXEC"))

    aof.append = append  # type: ignore[method-assign]
    aof.record(AofMode.ON, recording=True)
    return stream


def take_lines(propagated: list[tuple[bytes, ...]]) -> list[str]:
    found = [b" ".join(args).decode() for args in propagated]
    propagated.clear()
    return found


@pytest.fixture
def events(world: World, client: Client) -> Client:
    client("CONFIG", "SET", "notify-keyspace-events", "EA")
    listener = world.client()
    listener("PSUBSCRIBE", "__keyevent*")
    return listener


def take_events(events: Client) -> list[str]:
    return [f"{channel.partition('__:')[2]} {key}" for *_, channel, key in events.received()]


def test_a_message_names_the_expired_fields(world: World, client: Client) -> None:
    client("CONFIG", "SET", "notify-keyspace-events", "KSh")
    client("HSETEX", "h", "PX", 50, "FIELDS", 1, "a", 1)
    listener = world.client()
    listener("PSUBSCRIBE", "*")
    world.pass_time(100)
    assert client("HGET", "h", "a") is None
    assert [text for *_, text in listener.received()] == ["hexpired", "hexpired|1:a"]


def test_expired_fields_are_deleted_and_the_hash_with_the_last_one(
    world: World, client: Client, events: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    client("HSET", "h", "a", 1, "b", 2, "c", 3)
    client("HPEXPIRE", "h", 50, "FIELDS", 1, "a")
    client("HPEXPIRE", "h", 90, "FIELDS", 2, "b", "c")
    take_events(events)
    database = world.server.keyspace.databases[0]
    world.pass_time(60)
    assert list(database.stored(b"h")) == [b"b", b"c"]  # type: ignore[arg-type]
    assert take_events(events) == ["hexpired h"]
    world.pass_time(60)
    assert database.stored(b"h") is None
    assert take_events(events) == ["hexpired h", "del h"]
    assert not database.expiring_hashes.count
    assert fields(client("INFO", "stats"))["expired_subkeys"] == "3"


@pytest.mark.parametrize(
    "refresh", ["HPEXPIRE h {} FIELDS 1 a", "HGETEX h PX {} FIELDS 1 a", "HSETEX h PX {} FIELDS 1 a 1"]
)
def test_the_background_follows_an_expiry_that_becomes_later_or_earlier(
    world: World, client: Client, refresh: str
) -> None:
    database = world.server.keyspace.databases[0]
    client("HSETEX", "h", "PX", 500, "FIELDS", 1, "a", 1)
    client(*refresh.format(9000).split())
    world.pass_time(1000)
    assert database.stored(b"h") is not None
    assert database.expiring_hashes.next() == (NOW_MS + 9000, b"h")
    client(*refresh.format(500).split())
    world.pass_time(1000)
    assert database.stored(b"h") is None


def test_a_batch_corrects_a_limited_number_of_hashes_that_are_listed_too_early(
    world: World, client: Client
) -> None:
    world.server.active_expiry.is_on = False
    for key in range(10):
        client("HSETEX", key, "PX", 9000, "FIELDS", 1, "a", 1)
    database = world.server.keyspace.databases[0]
    for key in range(10):
        database.expiring_hashes.set(key_slot(b"%d" % key), b"%d" % key, NOW_MS + 500)
    world.pass_time(1000)
    assert [expire_due_fields(database, 4) for _ in range(4)] == [4, 4, 2, 0]
    assert len(database) == 10


def test_field_commands_are_propagated_as_in_redis(world: World, propagated: list[tuple[bytes, ...]]) -> None:
    world.server.aof.record(AofMode.ON, recording=True)
    client = world.client()
    for line, expected in {
        "HSET h a 1 b 2 c 3 d 4": ["HSET h a 1 b 2 c 3 d 4"],
        "HEXPIRE h 100 FIELDS 2 a zz": [f"HPEXPIREAT h {NOW_MS + 100_000} FIELDS 1 a"],
        "HEXPIRE h 100 NX FIELDS 2 a b": [f"HPEXPIREAT h {NOW_MS + 100_000} NX FIELDS 1 b"],
        "HEXPIRE h 100 GT FIELDS 1 a": [],
        "HPEXPIRE h 0 FIELDS 2 b zz": ["HDEL h b"],
        "HPERSIST h FIELDS 2 a c": ["HPERSIST h FIELDS 2 a c"],
        "HPERSIST h FIELDS 1 zz": [],
        "HGETEX h EX 100 FIELDS 2 a zz": [f"HPEXPIREAT h {NOW_MS + 100_000} FIELDS 2 a zz"],
        "HGETEX h PERSIST FIELDS 2 a c": ["HPERSIST h FIELDS 2 a c"],
        "HGETEX h PERSIST FIELDS 1 c": [],
        "HGETEX h FIELDS 2 a c": [],
        "HGETEX h PXAT 1 FIELDS 1 c": ["HDEL h c"],
        "HSETEX h FIELDS 1 a 5": ["HSET h a 5"],  # unlike Redis, so that replicas of 7.0 can follow
        "HSETEX h EX 100 FIELDS 2 a 5 e 6": [f"HSETEX h PXAT {NOW_MS + 100_000} FIELDS 2 a 5 e 6"],
        "HSETEX h FNX EX 100 FIELDS 1 a 6": [],
        "HSETEX h KEEPTTL FIELDS 1 a 6": ["HSETEX h KEEPTTL FIELDS 1 a 6"],
        "HSETEX h FIELDS 1 a 6 KEEPTTL": ["HSETEX h KEEPTTL FIELDS 1 a 6"],
        "HSETEX h PXAT 1 FIELDS 1 e 6": ["HDEL h e"],
        "HSETEX h2 PXAT 1 FIELDS 1 e 6": ["HDEL h2 e"],
        "HGETDEL h FIELDS 2 a zz": ["HDEL h a zz"],
        "HGETDEL h FIELDS 2 zz yy": [],
        "HGETDEL h FIELDS 1 d": ["HDEL h d"],
    }.items():
        client(*line.split())
        assert take_lines(propagated) == expected, line


def test_the_events_are_those_of_redis(world: World, client: Client, events: Client) -> None:
    for line, expected in {
        "HSET h a 1 b 2 c 3 d 4": ["hset h"],
        "HEXPIRE h 100 FIELDS 2 a zz": ["hexpire h"],
        "HEXPIRE h 100 GT FIELDS 2 a zz": [],
        "HPEXPIRE h 0 FIELDS 2 b zz": ["hdel h"],
        "HPERSIST h FIELDS 2 a c": ["hpersist h"],
        "HGETEX h EX 100 FIELDS 2 a zz": ["hexpire h"],
        "HGETEX h PERSIST FIELDS 2 a c": ["hpersist h"],
        "HGETEX h FIELDS 2 a c": [],
        "HGETEX h PXAT 1 FIELDS 1 c": ["hdel h"],
        "HSETEX h FIELDS 1 a 5": ["hset h"],
        "HSETEX h EX 100 FIELDS 2 a 5 e 6": ["hset h", "hexpire h"],
        "HSETEX h PXAT 1 FIELDS 1 e 6": ["hset h", "hdel h"],
        "HSETEX h2 PXAT 1 FIELDS 1 e 6": ["hset h2", "hdel h2", "del h2"],
        "HGETDEL h FIELDS 2 a zz": ["hdel h"],
        "HGETDEL h FIELDS 1 d": ["hdel h", "del h"],
    }.items():
        client(*line.split())
        assert take_events(events) == expected, line


def test_a_read_deletes_expired_fields_and_propagates_only_hdel(
    world: World, client: Client, propagated: list[tuple[bytes, ...]]
) -> None:
    world.server.aof.record(AofMode.ON, recording=True)
    client("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    client("HSET", "h", "a", 1, "b", 2)
    client("HPEXPIRE", "h", 5, "FIELDS", 2, "a", "b")
    client("HSET", "i", "a", 1, "b", 2)
    client("HPEXPIRE", "i", 5, "FIELDS", 1, "a")
    propagated.clear()
    world.pass_time(10)
    assert client("HGETALL", "h") == []
    assert client("EXISTS", "h") == 0
    assert client("HLEN", "i") == 1
    assert take_lines(propagated) == ["HDEL h a b", "HDEL i a"]
    assert client("HSET", "i", "a", 3) == 1
    assert client("HTTL", "i", "FIELDS", 1, "a") == [-1]


def test_a_replica_hides_expired_fields_and_keeps_them(world: World, client: Client) -> None:
    client("HSET", "h", "a", 1, "b", 2)
    client("HPEXPIRE", "h", 5, "FIELDS", 1, "a")
    world.server.keyspace.owns_expiry = False
    world.pass_time(10)
    assert client("HGETALL", "h") == ["b", "2"]
    assert client("HGET", "h", "a") is None
    assert len(world.server.keyspace.databases[0].stored(b"h")) == 2  # type: ignore[arg-type]
    world.server.keyspace.is_replaying = True
    assert client("HGET", "h", "a") == "1"


def hide_fields(world: World, client: Client, count: int, expired: int) -> None:
    """Give the hash `count` numbered fields with a TTL, of which a replica hides the first `expired`."""
    client("HSETEX", "h", "PXAT", LATER, "FIELDS", count, *(word for n in range(count) for word in (n, "v")))
    for _ in range(2):  # the heap then has each of them twice
        client("HPEXPIRE", "h", 5, "FIELDS", expired, *range(expired))
    world.server.keyspace.owns_expiry = False
    world.pass_time(10)


@pytest.mark.parametrize("expired", [1, 100, 199, 200])
def test_each_read_of_a_replica_sees_only_the_live_fields(world: World, client: Client, expired: int) -> None:
    hide_fields(world, client, 200, expired)
    live = {str(field) for field in range(expired, 200)}
    assert client("HLEN", "h") == len(live)
    assert client("HMGET", "h", 0, 199, "none") == [None, "v" if live else None, None]
    assert [client(name, "h", 0) for name in ("HEXISTS", "HSTRLEN")] == [0, 0]
    assert client("HPEXPIRETIME", "h", "FIELDS", 2, 0, 199) == [-2, LATER if live else -2]
    assert set(client("HSCAN", "h", 0, "COUNT", 1000, "NOVALUES")[1]) == live
    assert client("HRANDFIELD", "h") in (live or {None})
    for count in (0, 50, 300):
        different, repeated = client("HRANDFIELD", "h", count), client("HRANDFIELD", "h", -count)
        assert len(different) == len(set(different)) == min(count, len(live))
        assert len(repeated) == (count if live else 0)
        assert {*different, *repeated} <= live


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["HGET h 7", "HMGET h 7", "HLEN h", "HTTL h FIELDS 1 7", "HSCAN h 0", "HRANDFIELD h 3"]
)
def test_a_replica_reads_a_part_of_a_hash_without_a_walk_or_a_copy(
    world: World, client: Client, line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Unwalkable(dict[bytes, int]):
        def items(self) -> NoReturn:
            raise AssertionError("all expiries were walked")

    hide_fields(world, client, 2000, expired=1)
    expected = client(*line.split())  # a table may build its index on the first use
    value = world.server.keyspace.databases[0].stored(b"h")
    assert isinstance(value, ExpiringHash)
    if isinstance(value.expiries.at, dict):
        value.expiries.at = Unwalkable(value.expiries.at)
    else:
        monkeypatch.setattr(type(value.expiries.at), "items", Unwalkable.items)
    with traced():
        reply = client(*line.split())
        _, peak = tracemalloc.get_traced_memory()
    assert type(reply) is type(expected)
    assert peak < 20_000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("HMGET h # live", [None, "v"]),
        ("HTTL h FIELDS 1 #", [-2]),
        ("HSET h # 1", 1),
        ("HSETNX h # 1", 1),
        ("HDEL h #", 0),
        ("HINCRBY h # 1", 1),
        ("HINCRBYFLOAT h # 1", "1"),
        ("HEXPIRE h 100 FIELDS 1 #", [-2]),
        ("HPERSIST h FIELDS 1 #", [-2]),
        ("HGETEX h PERSIST FIELDS 1 #", [None]),
        ("HGETDEL h FIELDS 1 #", [None]),
        ("HSETEX h FXX FIELDS 1 # 1", 0),
    ],
)
def test_a_command_leaves_most_of_the_fields_that_expired_together_to_the_background(
    world: World, client: Client, propagated: list[tuple[bytes, ...]], line: str, reply: object
) -> None:
    count, replica = 3 * EXPIRED_PER_ACCESS, World()
    client("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    client("HSETEX", "h", "PX", 5, "FIELDS", count, *(word for n in range(count) for word in (n, 7)))
    client("HSET", "h", "live", "v")
    world.pass_time(10)
    assert client(*line.replace("#", "99").split()) == reply  # this name is the last in the heap
    assert world.server.keyspace.expired_fields <= EXPIRED_PER_ACCESS + 1
    client("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    for _ in range(count // 50):
        world.pass_time(20)
    assert world.server.keyspace.expired_fields == count
    follower = replica.client()
    for argv in propagated:
        follower(*argv)
    assert sorted(follower("HGETALL", "h")) == sorted(client("HGETALL", "h"))


def test_an_expired_field_fails_a_watch_on_its_hash(world: World, client: Client) -> None:
    client("HSET", "h", "a", 1, "b", 2)
    client("HPEXPIRE", "h", 5, "FIELDS", 1, "a")
    client("WATCH", "h")
    world.pass_time(50)
    client("MULTI")
    client("PING")
    assert client("EXEC") is None


def saved_and_loaded(keyspace: Keyspace) -> Keyspace:
    writer = RdbWriter()
    writer.header({})
    iterator = SnapshotIterator(keyspace, writer)
    while not iterator.step(1000):
        pass
    writer.end()
    fresh = Keyspace(len(keyspace.databases))
    fresh.now_ms = keyspace.now_ms
    RdbLoader(fresh).apply(RdbReader().feed(writer.take()))
    return fresh


@pytest.mark.parametrize("size", [3, 5000])
def test_a_snapshot_keeps_field_expiries(world: World, client: Client, size: int) -> None:
    """The larger one is written in pieces."""
    client("HSET", "h", *[word for number in range(size) for word in (f"f{number}", number)])
    client("HPEXPIREAT", "h", LATER, "FIELDS", 2, "f0", "f2")
    client("HPEXPIREAT", "h", LATER + 7, "FIELDS", 1, "f1")
    loaded = saved_and_loaded(world.server.keyspace).databases[0]
    value = loaded.read_hash(b"h")
    assert value == world.server.keyspace.databases[0].read_hash(b"h")
    assert value is not None
    assert value.expiries.at == {b"f0": LATER, b"f1": LATER + 7, b"f2": LATER}
    assert loaded.expiring_hashes.next() == (LATER, b"h")


def test_a_snapshot_uses_the_lowest_possible_rdb_version(client: Client, world: World) -> None:
    def version() -> bytes:
        save = SnapshotEncoder.rdb(world.server.keyspace, {})
        data = save.step(1000)
        save.stop()
        return data[:9]

    client("HSET", "h", "a", 1, "b", 2)
    assert version() == b"REDIS0010"
    client("HPEXPIREAT", "h", LATER, "FIELDS", 1, "b")
    assert version() == b"REDIS0012"
    client("HPERSIST", "h", "FIELDS", 1, "b")
    assert version() == b"REDIS0010"


def test_a_rewritten_aof_keeps_field_expiries(client: Client, world: World) -> None:
    client("HSET", "h", "a", 1, "b", 2)
    client("HPEXPIREAT", "h", LATER, "FIELDS", 1, "b")
    value = world.server.keyspace.databases[0].stored(b"h")
    assert value is not None
    assert list(commands_for(b"h", value, None)) == [
        (b"HMSET", b"h", b"a", b"1", b"b", b"2"),
        (b"HPEXPIREAT", b"h", b"%d" % LATER, b"FIELDS", b"1", b"b"),
    ]


def test_field_expiries_end_when_the_hash_is_deleted_or_replaced(world: World, client: Client) -> None:
    client("HSET", "h", "a", 1)
    client("HPEXPIRE", "h", 50, "FIELDS", 1, "a")
    client("DEL", "h")
    client("HSET", "h", "a", 2)
    client("HSET", "i", "a", 1)
    client("HPEXPIRE", "i", 50, "FIELDS", 1, "a")
    client("SET", "i", "string")
    world.pass_time(100)
    assert client("HGET", "h", "a") == "2"
    assert client("GET", "i") == "string"

"""`maxmemory`: eviction policies, refused writes and notifications."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.dataset.eviction.last_access import frequency
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.structures.lfu import NEW, LfuSettings
from shoal.node.persistence.dump_payload import seal
from shoal.node.persistence.rdb_primitives import compressed_head
from shoal.node.resp.parser import CommandParser
from shoal.node.resp.writer import encode_command
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.server.client import Client, World, fields

REFUSED = "OOM command not allowed when used memory > 'maxmemory'."
VALUE = "v" * 1000
MINUTE_MS = 60_000


@pytest.fixture
def world() -> World:
    return World()


@pytest.fixture
def client(world: World) -> Client:
    return world.client()


def counted(world: World) -> int:
    """The memory that `maxmemory` limits."""
    return EMPTY_SERVER_BYTES + world.server.keyspace.data_bytes


def limit(world: World, policy: str, extra_bytes: int, **directives: int) -> None:
    """Set `maxmemory` to the current usage plus `extra_bytes`."""
    options = [arg for name, value in directives.items() for arg in (name.replace("_", "-"), value)]
    allowed = max(counted(world) + extra_bytes, 1)
    assert world.client()("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", allowed, *options) == "OK"


def fill(client: Client, count: int, *options: str | int, prefix: str = "key") -> list[str]:
    keys = [f"{prefix}:{number}" for number in range(count)]
    for key in keys:
        assert client("SET", key, VALUE, *options) == "OK"
    return keys


def remaining(client: Client, keys: list[str]) -> set[str]:
    return {key for key in keys if client("EXISTS", key)}


ALL_POLICIES = [
    f"{scope}-{order}"
    for scope, orders in {
        "allkeys": ("lru", "lfu", "random"),
        "volatile": ("lru", "lfu", "random", "ttl"),
    }.items()
    for order in orders
]


@pytest.mark.parametrize("policy", ALL_POLICIES)
def test_each_policy_keeps_the_limit_and_evicts_only_eligible_keys(
    world: World, client: Client, policy: str
) -> None:
    kept = fill(client, 20, prefix="kept") if policy.startswith("volatile") else []
    limit(world, policy, 30_000)
    fill(client, 200, "EX", 1000)
    world.pass_time(1)
    assert counted(world) <= world.server.config.maxmemory
    assert client("DBSIZE") < 60
    assert remaining(client, kept) == set(kept)
    assert world.server.keyspace.evicted > 150


def test_lru_evicts_the_least_recently_used_keys(world: World, client: Client) -> None:
    keys = fill(client, 40)
    world.pass_time(1000)
    used = keys[::2]
    for key in used:
        client("GET", key)
    limit(world, "allkeys-lru", -8_000, maxmemory_samples=40)
    world.pass_time(1)
    left = remaining(client, keys)
    assert set(used) <= left
    assert len(left) < 38


def test_lfu_evicts_the_least_frequently_used_keys(world: World, client: Client) -> None:
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
    keys = fill(client, 40)
    used = keys[:20]
    for key in used:
        for _ in range(10):
            client("GET", key)
    limit(world, "allkeys-lfu", -8_000, maxmemory_samples=40)
    world.pass_time(1)
    assert set(used) <= remaining(client, keys)


def test_volatile_ttl_evicts_the_keys_that_expire_first(world: World, client: Client) -> None:
    for number in range(40):
        client("SET", f"key:{number}", VALUE, "EX", 1000 + number * 10)
    client("EXPIRE", "key:0", 9999)
    limit(world, "volatile-ttl", -10_000)
    world.pass_time(1)
    left = sorted(int(key.split(":")[1]) for key in remaining(client, [f"key:{n}" for n in range(40)]))
    assert left == [0, *range(40 - len(left) + 1, 40)]


def test_evictions_are_propagated_counted_and_notified(world: World, client: Client) -> None:
    keys = fill(client, 5)
    client("CONFIG", "SET", "notify-keyspace-events", "Ee")
    listener, tracker = world.client(), world.client()
    listener("SUBSCRIBE", "__keyevent@0__:evicted")
    tracker("HELLO", 3)
    tracker("CLIENT", "TRACKING", "on")
    tracker("MGET", *keys)
    aof = world.server.aof
    aof.record(AofMode.ON, recording=True)
    limit(world, "allkeys-random", -1_000_000)
    world.pass_time(1)
    assert client("DBSIZE") == 0
    propagated = CommandParser().feed(aof.take())
    assert sorted(propagated) == [*([b"DEL", key.encode()] for key in keys), [b"SELECT", b"0"]]
    assert sorted(message[2] for message in listener.received()) == keys
    assert sorted(message[1][0] for message in tracker.received()) == keys
    assert fields(client("INFO", "stats"))["evicted_keys"] == "5"
    client("CONFIG", "RESETSTAT")
    assert fields(client("INFO", "stats"))["evicted_keys"] == "0"


def test_an_eviction_is_invalidated_before_the_reply_that_caused_it(world: World, client: Client) -> None:
    client("HELLO", 3)
    client("CLIENT", "TRACKING", "on")
    client("SET", "old", VALUE)
    client("GET", "old")
    limit(world, "allkeys-lru", 100)
    world.pass_time(1000)
    client("SET", "k", VALUE)
    client.send(b"*3\r\n$3\r\nSET\r\n$1\r\nj\r\n$1\r\n1\r\n")
    assert client.received() == [["invalidate", ["old"]], "OK"]


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_writes_are_refused_when_nothing_can_be_evicted(world: World, client: Client, policy: str) -> None:
    fill(client, 10)
    limit(world, policy, -1)
    world.pass_time(1)
    assert client("SET", "k", 1) == REFUSED
    assert client("GET", "key:1") == VALUE
    client("MULTI")
    assert client("GET", "k") == "QUEUED"
    assert client("SET", "k", 1) == REFUSED
    assert client("DISCARD") == "OK"
    assert client("DEL", "key:1") == 1
    assert client("SET", "k", 1) == "OK"
    client("CONFIG", "SET", "maxmemory", 0)
    assert client("SET", "k", VALUE) == "OK"
    assert not client.closed_gates("SET")


def test_a_write_counts_with_what_it_makes(world: World, client: Client) -> None:
    fill(client, 40)
    limit(world, "allkeys-lru", 5_000, maxmemory_samples=40)
    world.pass_time(10)
    client("SETRANGE", "big", 20_000, "x")
    assert client("SET", "big", 1, "NX") is None
    assert counted(world) <= world.server.config.maxmemory


def test_a_write_in_a_script_counts_with_what_it_makes(world: World, client: Client) -> None:
    fill(client, 40)
    limit(world, "allkeys-lru", 5_000, maxmemory_samples=40)
    world.pass_time(10)
    client("EVAL", "redis.call('SETRANGE', KEYS[1], 20000, 'x')", 1, "big")
    client("SET", "big", 1, "NX")
    assert counted(world) <= world.server.config.maxmemory


def test_a_script_is_charged_for_the_values_that_it_makes(world: World, client: Client) -> None:
    fill(client, 40)
    limit(world, "allkeys-lru", 5_000, maxmemory_samples=40)
    world.pass_time(10)
    client("EVAL", "redis.call('SET', KEYS[1], string.rep('x', 20000))", 1, "big")
    client("SET", "big", 1, "NX")
    assert counted(world) <= world.server.config.maxmemory


@pytest.mark.slow
@pytest.mark.parametrize("policy", ALL_POLICIES)
@pytest.mark.parametrize(
    "write",
    [
        ("SET", "{}", VALUE, "EX", 1000),
        ("EVAL", "return redis.call('SET', KEYS[1], ARGV[1], 'EX', 1000)", 1, "{}", VALUE),
        ("HSET", "{}", "field", VALUE),
    ],
)
def test_a_pipeline_never_exceeds_the_limit_by_more_than_one_write(
    world: World, client: Client, policy: str, write: tuple
) -> None:
    fill(client, 50, "EX", 1000)
    limit(world, policy, 0)
    commands = [[str(word).format(number).encode() for word in write] for number in range(40)]
    client.send(b"".join(map(encode_command, commands)))
    assert REFUSED not in client.received()
    assert counted(world) < world.server.config.maxmemory + 2 * len(VALUE)
    assert world.server.keyspace.evicted >= 35


def test_a_full_node_keeps_its_fast_path_and_evicts_in_batches(world: World, client: Client) -> None:
    fill(client, 2000)
    limit(world, "allkeys-lru", 0)
    keyspace, counts = world.server.keyspace, set()
    for number in range(100):
        client("SET", f"key:{number + 2000}", VALUE)
        counts.add(keyspace.evicted)
        assert not client.closed_gates("SET")
    assert 90 < keyspace.evicted < 110
    assert len(counts) < 20


def test_clients_cause_no_eviction(world: World, client: Client) -> None:
    keys = fill(client, 40)
    limit(world, "allkeys-lru", 2_000)
    for _ in range(20):
        world.client().send(b"*2\r\n$3\r\nGET\r\n$100000\r\n" + b"x" * 20_000)
    world.pass_time(1)
    assert client("SET", keys[0], VALUE) == "OK"
    assert remaining(client, keys) == set(keys)
    found = {name: int(text) for name, text in fields(client("INFO", "memory")).items() if text.isdigit()}
    assert found["mem_not_counted_for_evict"] >= found["mem_clients_normal"] > 400_000
    assert found["used_memory"] - found["mem_not_counted_for_evict"] <= found["maxmemory"]


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-random"])
def test_each_database_loses_its_share(world: World, client: Client, policy: str) -> None:
    keys = []
    for index, count in enumerate((900, 100)):
        client("SELECT", index)
        keys += [(index, key) for key in fill(client, count)]
    Random(1).shuffle(keys)
    for index, key in keys:
        world.server.keyspace.databases[index].touch(key.encode())
        world.pass_time(1)
    for _ in range(200):
        limit(world, policy, -2_000)
        world.pass_time(1)
    large, small = (len(database) for database in world.server.keyspace.databases[:2])
    assert large + small < 700
    assert 0.03 < small / large < 0.25


def test_with_equal_counters_lfu_evicts_the_oldest_keys(world: World, client: Client) -> None:
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
    fill(client, 40, prefix="old")
    world.pass_time(1000)
    new = fill(client, 40, prefix="new")
    limit(world, "allkeys-lfu", -8_000, maxmemory_samples=40)
    world.pass_time(1)
    assert remaining(client, new) == set(new)
    assert client("DBSIZE") < 80


def test_a_replica_does_not_evict_by_default(world: World, client: Client) -> None:
    fill(client, 10)
    world.server.follow_primary("127.0.0.1", 1)
    limit(world, "allkeys-lru", -5_000)
    world.pass_time(1)
    assert len(world.server.keyspace) == 10
    world.client()("CONFIG", "SET", "replica-ignore-maxmemory", "no")
    world.pass_time(200)
    assert len(world.server.keyspace) < 10


def test_nothing_is_evicted_while_clients_are_paused(world: World, client: Client) -> None:
    fill(client, 10)
    client("CLIENT", "PAUSE", 1000, "WRITE")
    limit(world, "allkeys-lru", -5_000)
    world.pass_time(500)
    assert len(world.server.keyspace) == 10
    world.pass_time(600)
    world.pass_time(1)
    assert len(world.server.keyspace) < 10


def test_nothing_is_evicted_while_data_is_loading(world: World, client: Client) -> None:
    fill(client, 10)
    limit(world, "allkeys-lru", -5_000)
    world.server.begin_loading()
    world.pass_time(1)
    assert len(world.server.keyspace) == 10
    world.server.end_loading()
    world.pass_time(1)
    assert len(world.server.keyspace) < 10


def test_a_large_eviction_takes_several_turns(world: World, client: Client) -> None:
    fill(client, 1500)
    world.timer.step_us = 600
    limit(world, "allkeys-random", -1_200_000)
    world.pass_time(1)
    assert world.server.wants_turn
    assert 700 < client("DBSIZE") < 1500
    while world.server.wants_turn:
        world.pass_time(1)
    assert counted(world) <= world.server.config.maxmemory


# --- how often keys are used -----------------------------------------------------------------------------


def test_frequencies_and_idle_times_exclude_each_other(world: World, client: Client) -> None:
    client("SET", "k", 1)
    world.pass_time(5000)
    assert client("OBJECT", "FREQ", "k").startswith("ERR An LFU maxmemory policy is not selected")
    assert client("OBJECT", "IDLETIME", "k") == 5
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
    assert client("OBJECT", "FREQ", "k") == NEW
    assert client("OBJECT", "IDLETIME", "k").startswith("ERR An LFU maxmemory policy is selected")
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert client("OBJECT", "IDLETIME", "k") == 5


def test_a_key_is_restored_with_its_frequency(client: Client) -> None:
    client("CONFIG", "SET", "maxmemory-policy", "volatile-lfu")
    client("SET", "k", "v")
    client.send(b"*2\r\n$4\r\nDUMP\r\n$1\r\nk\r\n")
    payload = client.received()[0].encode("utf-8", "surrogateescape")
    assert client("RESTORE", "j", 0, payload, "FREQ", 77) == "OK"
    assert client("OBJECT", "FREQ", "j") == 77
    assert client("OBJECT", "FREQ", "none") is None


def test_no_touch_leaves_the_access_counter_unchanged(client: Client) -> None:
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu", "lfu-log-factor", 0)
    client("SET", "k", 1)
    client("CLIENT", "NO-TOUCH", "on")
    client("GET", "k")
    assert client("OBJECT", "FREQ", "k") == NEW
    client("CLIENT", "NO-TOUCH", "off")
    client("GET", "k")
    assert client("OBJECT", "FREQ", "k") == NEW + 1


def test_lfu_counting_survives_a_flush(client: Client) -> None:
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu", "lfu-log-factor", 0)
    client("FLUSHALL")
    client("SET", "k", 1)
    client("GET", "k")
    assert client("OBJECT", "FREQ", "k") == NEW + 1


@pytest.mark.parametrize(
    ("factor", "hits", "low", "high"), [(0, 100, 105, 105), (10, 1000, 14, 22), (1, 1000, 38, 60)]
)
def test_access_counters_grow_logarithmically(factor: int, hits: int, low: int, high: int) -> None:
    """The table of Redis's page: with the factor 10 a thousand hits lead to 18."""
    assert low <= counter_after(LfuSettings(Random(7), log_factor=factor), hits) <= high


def test_access_counters_saturate_at_255_and_decay() -> None:
    rules = LfuSettings(Random(7), log_factor=0, decay_minutes=2)
    assert [counter_after(rules, 300, idle_minutes) for idle_minutes in (0, 20, 2000)] == [255, 245, 0]
    rules.decay_minutes = 0
    assert counter_after(rules, 300, 2000) == 255


def counter_after(rules: LfuSettings, hits: int, idle_minutes: int = 0) -> int | None:
    keyspace = Keyspace(1)
    keyspace.set_lfu(rules)
    for _ in range(hits + 1):
        keyspace.databases[0].set(b"k", b"v")
    keyspace.steady_ms += idle_minutes * MINUTE_MS
    return frequency(keyspace.databases[0], b"k")


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
@pytest.mark.parametrize("head", [b"\x00", b"\x02\x01"], ids=["string", "set"])
def test_a_small_payload_must_not_expand_beyond_the_limit(
    world: World, client: Client, policy: str, head: bytes
) -> None:
    packed = b"\x00x" + b"\xe0\xff\x00" * 8000
    payload = seal(head + compressed_head(len(packed), 1 + 264 * 8000) + packed)
    client("SET", "a", "old")
    limit(world, policy, 1_000_000)
    assert client("RESTORE", "a", 0, payload, "REPLACE").startswith("OOM")
    assert client("GET", "a") == "old"
    limit(world, policy, 3_000_000)
    assert [client("RESTORE", "a", 0, payload, "REPLACE") for _ in range(2)] == ["OK", "OK"]


def test_a_volatile_policy_has_room_only_in_place_of_keys_with_a_ttl(world: World, client: Client) -> None:
    packed = b"\x00x" + b"\xe0\xff\x00" * 8000
    payload = seal(b"\x00" + compressed_head(len(packed), 1 + 264 * 8000) + packed)
    limit(world, "volatile-lru", 3_000_000)
    assert client("RESTORE", "a", 0, payload) == client("SELECT", 1) == "OK"
    assert client("RESTORE", "b", 0, payload).startswith("OOM")
    world.client()("EXPIRE", "a", 1000)
    assert client("RESTORE", "b", 0, payload) == client("SET", "c", "v") == "OK"
    assert counted(world) <= world.server.config.maxmemory


def test_a_volatile_policy_also_frees_the_slots_of_its_keys(world: World, client: Client) -> None:
    for number in range(1000):
        client("SET", number, "v", "EX", 1000)
    assert world.server.keyspace.persistent_bytes == 0


def test_small_payloads_must_not_add_up_in_a_transaction(world: World, client: Client) -> None:
    packed = b"\x00x" + b"\xe0\xff\x00" * 8000
    payload = seal(b"\x00" + compressed_head(len(packed), 1 + 264 * 8000) + packed)
    limit(world, "allkeys-lru", 3_000_000)
    client("MULTI")
    for key in "abcd":
        client("RESTORE", key, 0, payload)
    assert [str(reply).split()[0] for reply in client("EXEC")] == ["OK", "OK", "OOM", "OOM"]

"""CLUSTER SLOT-STATS and HOTKEYS, in virtual time."""

from __future__ import annotations

import gc
import tracemalloc
import weakref
from collections import Counter, deque
from random import Random

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.writer import encode_command
from shoal.node.server.monitoring.sampling import Sampler, keep_heaviest
from tests.cluster.stage import SLOTS, A, D
from tests.unit.allocations import traced
from tests.unit.server.client import World, fields
from tests.unit.server.cluster.member import Member

SLOT = key_slot(b"b")
"""A slot of node A."""


def member(**directives):
    world = Member(A, **directives)
    world.set_cluster_ok(True)
    return world, world.client()


def pipeline(*lines):
    return b"".join(encode_command(line.encode().split()) for line in lines)


def as_dict(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


def slot_stats(client, slot=SLOT):
    return as_dict(client("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot)[0][1])


def slot_bytes(client, slot=SLOT):
    stats = slot_stats(client, slot)
    return stats["network-bytes-in"], stats["network-bytes-out"]


def rates(client):
    return {entry["key"]: entry["qps"] for entry in map(as_dict, client("HOTKEYS", "GET"))}


def profile(client):
    return as_dict(client("HOTKEYS", "GET")[0])


@pytest.mark.slow
@pytest.mark.parametrize("path", ["fast", "slow", "transaction"])
@pytest.mark.parametrize(
    ("line", "reply", "keys"),
    [
        ("SET b 0123456789", "+OK\r\n", "b"),
        ("MSET b 1 {b}2 2", "+OK\r\n", "b {b}2"),
        ("BITCOUNT b", ":0\r\n", "b"),
        ("BITOP NOT b {b}2", ":0\r\n", "b {b}2"),
        ("OBJECT ENCODING b", "$-1\r\n", "b"),
        ("SET b 1 2", "-ERR syntax error\r\n", "b"),
        ("EVAL return(redis.call('INCR',KEYS[1])) 1 b", ":1\r\n", "b"),
        ("SPUBLISH b news", ":0\r\n", ""),
    ],
)
def test_a_command_counts_once_on_every_path(path, line, reply, keys):
    world, client = member(hotkeys_sampling_percentage=100)
    client("HOTKEYS", "START", "METRICS", 2, "CPU", "NET")
    client("READONLY" if path == "slow" else "READWRITE")
    world.timer.step_us = 5
    client.send(pipeline("MULTI", line, line, "EXEC") if path == "transaction" else pipeline(line, line))
    client.received()
    expected = len(pipeline(line, line)), 2 * len(reply) + (4 if path == "transaction" else 0)
    assert slot_bytes(client) == expected
    assert slot_stats(client)["cpu-usec"] >= 5
    assert profile(client)["total-net-bytes"] == (sum(expected) if keys else 0)
    assert profile(client)["by-cpu-time-us"][::2] == keys.split()
    world.pass_time(1000)
    assert world.server.traffic.rates.hottest == [(key, 0, 2) for key in keys.encode().split()]


@pytest.mark.parametrize("mode", ["READWRITE", "READONLY"])
def test_a_blocked_command_counts_its_request_once_and_its_reply_later(mode):
    world, client = member(hotkeys_sampling_percentage=100)
    waiter = world.client()
    waiter(mode)
    waiter.send(pipeline("BLPOP b 0"))
    client("RPUSH", "b", "x")
    assert slot_bytes(client) == (len(pipeline("BLPOP b 0", "RPUSH b x")), len(b":1\r\n" + pipeline("b x")))
    world.pass_time(1000)
    assert rates(client) == {"b": 2}


def test_refused_discarded_keyless_and_replayed_commands_do_not_count():
    world, client = member(hotkeys_sampling_percentage=100)
    client.send(pipeline("PING", "GET a", "GET b b", "MULTI", "GET b", "DISCARD", "EVAL return 0"))
    client.received()
    replay = world.server.replay
    session = replay.new_session(0, "primary", print)
    replay.apply(session, [b"INCR", b"b"])
    size, _ = replay.apply_compiled(session, deque([[b"INCR", b"b"]]))
    assert bool(size) == IS_COMPILED
    world.pass_time(1000)
    assert rates(client) == {}
    assert not any(world.server.traffic.slots.cells)


@pytest.mark.slow
def test_the_default_settings_find_the_hottest_key_and_slot_and_follow_a_change():
    world, client = member()
    world.timer.step_us = 1
    rng = Random(1)
    keys = [key for number in range(9000) if key_slot((key := f"k{number:04}").encode()) <= SLOTS[A][1]]
    requests = [pipeline(f"GET {key}") for key in keys]
    for hot in (0, 1):
        client("CONFIG", "RESETSTAT")
        for _ in range(100):  # one second, in which every tenth request is for the hot key
            client.send(b"".join(rng.choice(requests) if n % 10 else requests[hot] for n in range(500)))
            while world.server.wants_turn:  # pure Python reads the clock more often, and so needs two turns
                world.pass_time(0)
            assert len(client.received()) == 500
            world.pass_time(10)
        assert next(iter(rates(client).items())) == (keys[hot], pytest.approx(5000, rel=0.4))
        slot = key_slot(keys[hot].encode())
        for metric in ("cpu-usec", "network-bytes-in", "network-bytes-out"):
            assert client("CLUSTER", "SLOT-STATS", "ORDERBY", metric, "LIMIT", 1)[0][0] == slot
        error = 0.01 if IS_COMPILED else 0.3
        assert slot_bytes(client, slot)[0] == pytest.approx(5000 * len(requests[hot]), rel=error)
    world.pass_time(1000)
    assert rates(client) == {}


@pytest.mark.slow
def test_a_burst_is_sampled_less_without_lowering_its_rate():
    world, client = member()
    for _ in range(100):
        client.send(pipeline("GET b") * 500)
        client.received()
    world.pass_time(1000)
    assert rates(client) == {"b": pytest.approx(50_000, rel=0.3)}
    assert world.server.traffic.rates.last_samples < 200


def test_counters_start_over_when_a_slot_leaves_the_shard():
    world, client = member()
    world.pass_time(100)
    client("GET", "b")
    client("GET", "f")
    assert client("CLUSTER", "DELSLOTS", SLOT) == "OK"
    assert client("CLUSTER", "SLOT-STATS", "SLOTSRANGE", SLOT, SLOT) == []
    world.pass_time(100)
    client("CLUSTER", "ADDSLOTS", SLOT)
    assert (slot_bytes(client), slot_bytes(client, key_slot(b"f"))) == ((0, 0), (20, 5))


def test_a_replica_reports_the_slots_of_its_primary():
    reply = Member(D).client()("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 5459, 5462)
    assert [slot for slot, _ in reply] == [5459, 5460]


def test_memory_bytes_follow_the_keys_of_a_slot():
    _, client = member()
    client("SET", "b", "x" * 100_000)
    assert 100_000 < slot_stats(client)["memory-bytes"] < 101_000
    assert client("CLUSTER", "SLOT-STATS", "ORDERBY", "MEMORY-BYTES", "LIMIT", 1)[0][0] == SLOT
    client("DEL", "b")
    assert slot_stats(client)["memory-bytes"] == 0


def test_both_can_be_switched_off_and_on():
    world, client = member(hotkeys_sampling_percentage=100)
    client("GET", "b")
    client("CONFIG", "SET", "cluster-slot-stats-enabled", "no", "hotkeys-top-k", 0)
    client("GET", "b")
    assert list(slot_stats(client)) == ["key-count"]
    assert client("HOTKEYS", "GET") is None
    client("CONFIG", "SET", "cluster-slot-stats-enabled", "yes", "hotkeys-top-k", 1)
    client("GET", "b")
    world.pass_time(1000)
    assert (slot_bytes(client), rates(client)) == ((20, 5), {"b": 1})


def test_a_quiet_node_counts_every_access_and_a_busy_one_samples():
    world = World()
    client = world.client()

    def run_window(pipelines):
        for _ in range(pipelines):
            client.send(pipeline("GET a", "GET b") * 20)
            client.received()
        world.pass_time(1000)
        info = fields(client("INFO", "hotkeys"))
        return int(info["hotkeys_last_window_exact"]), int(info["hotkeys_last_window_samples"])

    run_window(0)
    assert run_window(1) == (1, 40)
    assert rates(client) == {"a": 20, "b": 20}
    assert run_window(75) == (0, pytest.approx(1050, abs=50))
    assert sum(rates(client).values()) == pytest.approx(3000, rel=0.4)
    assert run_window(25) == (0, pytest.approx(10, abs=10))


def test_rates_are_per_database_and_per_second_of_the_last_window():
    world = World(hotkeys_sampling_percentage=100, hotkeys_window_seconds=2, hotkeys_top_k=2)
    client = world.client()
    client.send(pipeline("GET cold", *["GET k"] * 4, "SELECT 3", *["GET k"] * 6))
    client.received()
    world.pass_time(1000)
    assert client("HOTKEYS", "GET") == []
    world.pass_time(1000)
    assert client("HOTKEYS", "GET") == [["key", "k", "db", 3, "qps", 3], ["key", "k", "db", 0, "qps", 2]]
    assert fields(client("INFO", "hotkeys"))["hotkeys_last_window_samples"] == "11"
    client("HOTKEYS", "RESET")
    assert client("HOTKEYS", "GET") == []


@pytest.mark.slow
@pytest.mark.parametrize("ratio", [1, 10])
def test_a_profile_estimates_heavy_traffic_and_stops_after_its_duration(ratio):
    world, client = member()
    client("HOTKEYS", "START", "METRICS", 1, "NET", "DURATION", 2, "SAMPLE", ratio, "SLOTS", 1, SLOT)
    for _ in range(20):
        client.send(pipeline("GET b", "GET f") * 250)
        client.received()
    world.pass_time(2000)
    result = profile(client)
    assert (result["tracking-active"], result["collection-duration-ms"]) == (0, 2000)
    assert result["by-net-bytes"] == ["b", pytest.approx(5000 * 25 / ratio, rel=0.2)]
    assert result["net-bytes-all-commands-all-slots"] == pytest.approx(10_000 * 25, rel=0.2)
    client("GET", "b")
    world.pass_time(1000)
    assert profile(client) == result


@pytest.mark.slow
def test_many_long_keys_take_bounded_memory():
    client = World(hotkeys_sampling_percentage=100).client()
    client("HOTKEYS", "START", "METRICS", 1, "NET")
    with traced():
        for batch in range(400):
            client("EXISTS", *(f"{batch}:{number}".ljust(5000) for number in range(10)))
        assert tracemalloc.get_traced_memory()[1] < 3_000_000


def test_the_counters_are_freed_with_their_server():
    memory = weakref.ref(member()[0].server.traffic.slots.memory)
    gc.collect()
    assert memory() is None


def test_a_sampler_takes_few_samples_from_a_flood():
    sampler = Sampler(Random(1), budget=100)
    sampler.gap -= 1_000_000
    weights = [weight for _, weight in sampler.pick(range(1_000_000))]
    assert len(weights) < 1000
    assert sum(weights) == pytest.approx(1_000_000, rel=0.3)


def test_a_late_item_overtakes_those_that_filled_the_summary():
    counts = Counter(dict.fromkeys(range(10), 50))
    for number in range(10, 5000):
        counts.update([number, "late"])
        counts = keep_heaviest(counts, 10)
    assert len(counts) < 20
    assert 4990 - (500 + 2 * 4990) / 10 <= counts["late"] <= 4990

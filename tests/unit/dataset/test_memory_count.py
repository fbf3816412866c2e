"""The memory count: it is close to the allocator's figure, and it follows every change."""

from __future__ import annotations

import gc
from random import Random

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.structures.invariants import InvariantError
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.writer import encode_command
from shoal.node.runtime.process.heap import heap_meter
from tests.bench.cases import MEMORY
from tests.unit.allocations import in_fresh_process
from tests.unit.server.client import World

NUMBERS = range(2000)
SHAPES = {
    "long strings": [("SET", f"key:{n}", "v" * 2000) for n in NUMBERS],
    "expiring strings": [("SET", f"key:{n}", "v" * 30, "EX", 1000 + n) for n in NUMBERS],
    "long elements": [("RPUSH", "key", f"{n:600}") for n in NUMBERS],
    "long members": [("ZADD", "key", n * 7919 % 2003, f"{n:100}") for n in NUMBERS],
    "long values": [("HSET", f"key:{n // 20}", n, f"{n:300}") for n in NUMBERS],
    "tiny lists": [("RPUSH", f"{{a}}:{n}", n) for n in NUMBERS],
    "tiny sorted sets": [("ZADD", f"{{a}}:{n}", 1, n) for n in NUMBERS],
    "a stream": [("XADD", "key", "*", "field", f"{n:50}") for n in NUMBERS],
    "streams": [("XADD", f"key:{n // 5}", "*", "field", f"value:{n}") for n in NUMBERS],
    "groups": [("XGROUP", "CREATE", "key", f"group:{n}", 0, "MKSTREAM") for n in NUMBERS],
    "pending entries": [
        ("XGROUP", "CREATE", "key", "group", 0, "MKSTREAM"),
        *[("XADD", "key", "*", "field", n) for n in NUMBERS],
        *[("XREADGROUP", "GROUP", "group", n % 3, "COUNT", 20, "STREAMS", "key", ">") for n in range(100)],
    ],
    "hashes with expiring fields": [
        ("HSETEX", f"{{a}}:{n:09}", "EX", 1000 + n, "FIELDS", 2, "a", "value", "b", n) for n in NUMBERS
    ],
    "long keys with expiring fields": [
        (name, f"{{a}}:{n:0{200 + n % 2 * 3000}}", *args)
        for n in range(400)
        for name, *args in (("HSET", "a", n), ("HEXPIRE", 1000, "FIELDS", 1, "a"))
    ],
    "expiring fields": [
        ("HSETEX", "key", "EX", 1000 + n, "FIELDS", 1, f"field:{n}", "value") for n in NUMBERS
    ],
}


def count_by_allocator_figure() -> dict[str, float]:
    shapes = {name: [[str(word).encode() for word in each] for each in SHAPES[name]] for name in SHAPES}
    shapes |= {case.title: list(case.commands(range(6000))) for case in MEMORY.cases}
    measure, world, ratios = heap_meter(), World(), {}
    client = world.client()
    gc.freeze()
    for name, commands in shapes.items():
        for first in range(0, len(commands), 100):
            client.send(b"".join(map(encode_command, commands[first : first + 100])))
            world.pass_time(1)
            client.received()
        gc.collect()
        counted, full = world.server.keyspace.data_bytes, measure()
        client("FLUSHALL", "SYNC")
        if not IS_COMPILED:  # the first key allocates the lists of all slots, which belong to no key
            client("SET", "key", 1)
            client("DEL", "key")
        gc.collect()
        ratios[name] = counted / (full - measure())
    return ratios


@pytest.mark.slow
def test_the_count_is_close_to_the_figure_of_the_allocator() -> None:
    if heap_meter() is None:
        pytest.skip("this C library or this Python does not tell what it has given out")
    ratios = in_fresh_process(count_by_allocator_figure)
    if not IS_COMPILED:
        # The second round gives each a shape of its own, which does not count.
        del ratios["100,000 hashes, each with its own ten fields"]
    assert len(ratios) >= 20
    assert ratios == dict.fromkeys(ratios, pytest.approx(1, abs=0.1 if IS_COMPILED else 0.3))


def random_write(rng: Random) -> tuple:
    """Many fail with WRONGTYPE or change nothing. Those must leave the count alone."""
    key, other = (f"{{{rng.choice('ab')}}}{rng.choice('shltzx')}" for _ in range(2))
    tag, number = key[:3], rng.randrange(700)
    text = f"{number:{rng.choice([1, 1, 70, 200, 500, 3000])}}"
    many = [f"{n:{rng.choice([1, 400])}}" for n in range(number, number + rng.choice([2, 600]))]
    by_type = {
        "s": [("SET", text), ("APPEND", text), ("SETRANGE", number, text), ("INCR",), ("PFADD", text)],
        "h": [("HSET", *many), ("HSET", number, text), ("HDEL", *many), ("HPEXPIRE", 9, "FIELDS", 1, number)],
        "l": [("LPUSH", *many), ("RPOP", number), ("LSET", 3, text), ("LTRIM", 2, number), ("LREM", 0, text)],
        "t": [("SADD", *many), ("SADD", number), ("SREM", *many), ("SPOP", 5)],
        "z": [("ZADD", number, text), ("ZADD", *(w for m in many for w in (1, m))), ("ZPOPMIN", number)],
        "x": [("XADD", "*", "f", text), ("XADD", "MAXLEN", "~", 9, "*", text, 1), ("XTRIM", "MAXLEN", 3)],
    }
    name, *args = rng.choice(by_type[key[3]])
    of_groups = [
        ("XGROUP", "CREATE", f"{tag}x", number % 2, 0, "MKSTREAM"),
        ("XREADGROUP", "GROUP", number % 2, number % 3, "STREAMS", f"{tag}x", ">"),
        ("XAUTOCLAIM", f"{tag}x", number % 2, number % 5, 0, 0),
        ("XGROUP", "DELCONSUMER", f"{tag}x", number % 2, number % 5),
        ("XGROUP", "DESTROY", f"{tag}x", number % 9),
    ]
    of_keys = [
        *[("DEL", key), ("UNLINK", key), ("PEXPIRE", key, 20), ("PERSIST", key), ("RENAME", key, other)],
        *[("COPY", key, other, "DB", 1, "REPLACE"), ("MOVE", key, 1), ("SWAPDB", 0, 1), ("PFCOUNT", key)],
        *[("FLUSHDB", "ASYNC"), ("EVAL", "redis.pcall('LPUSH', KEYS[1], ARGV[1])", 1, key, text)],
    ]
    return rng.choices([(name, key, *args), rng.choice(of_groups), rng.choice(of_keys)], [8, 2, 1])[0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_count_does_not_drift(seed: int) -> None:
    rng, world = Random(seed), World()
    client, keyspace, largest = world.client(), world.server.keyspace, 0
    for step in range(400):
        client(*random_write(rng))
        world.pass_time(rng.choice([0, 0, 5]))
        largest = max(largest, keyspace.data_bytes)
        if step % 5 == 0:
            check_dataset(keyspace)
    for index in (0, 1):
        client("SELECT", index)
        client("DEL", "none", *client("KEYS", "*"))
    assert largest > 200_000
    assert keyspace.data_bytes == 0


def test_one_large_element_among_small_ones_counts() -> None:
    client, large = World().client(), "v" * 1_000_000
    small = [f"element:{number}" for number in range(2000)]
    for name, pairs in (("RPUSH", False), ("SADD", False), ("HSET", True), ("ZADD", True)):
        for elements in (small, [large]):
            client(
                name, name, *(word for each in elements for word in ((len(each), each) if pairs else (each,)))
            )
        assert 1_000_000 < client("MEMORY", "USAGE", name, "SAMPLES", 1) < 1_400_000


@pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")
def test_a_tiny_list_or_sorted_set_takes_no_more_than_a_set() -> None:
    client = World().client()
    for command in ("SADD", "s", 7), ("RPUSH", "l", 7), ("ZADD", "z", 1, 7):
        client(*command)
        assert client("MEMORY", "USAGE", command[1]) <= client("MEMORY", "USAGE", "s")


def test_a_slot_knows_its_bytes() -> None:
    world = World()
    client, database = world.client(), world.server.keyspace.databases[0]
    client("MSET", "{a}1", "v" * 5000, "{a}2", "v", "{b}", "v")
    of_keys = client("MEMORY", "USAGE", "{a}1") + client("MEMORY", "USAGE", "{a}2")
    assert of_keys < database.slot_bytes(key_slot(b"a")) < of_keys + 400
    client("DEL", "{a}1", "{a}2")
    assert database.slot_bytes(key_slot(b"a")) == 0 < database.slot_bytes(key_slot(b"b"))


def test_the_check_finds_a_change_that_was_not_counted() -> None:
    world = World()
    world.client()("RPUSH", "list", "a")
    world.server.keyspace.databases[0].stored(b"list").push_right([b"b" * 100])
    with pytest.raises(InvariantError, match="counted after its last change"):
        check_dataset(world.server.keyspace)

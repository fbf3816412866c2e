"""Compiled and Python handlers agree on hashes and sets of every size, including order and random draws."""

from __future__ import annotations

from itertools import chain

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


def outcome(world: World, members: list[bytes]) -> list[object]:
    server, keyspace = world.server, world.server.keyspace
    server.aof.record(AofMode.ON, recording=True)
    reads = [[b"HGETALL", b"h"], [b"SMEMBERS", b"s"], [b"HMGET", b"h", *members], [b"HLEN", b"h"]]
    commands = chain(
        ([b"HSET", b"h", member, member] for member in members),
        [[b"SADD", b"s", *members], *reads, [b"COPY", b"s", b"copy"]],
        [[b"HEXPIRE", b"h", b"100", b"FIELDS", b"3", *members[:3]]],
        [[b"HSET", b"h", members[1], b"new"], [b"HINCRBY", b"h", members[2], b"1"]],
        [[b"HDEL", b"h", *members[::3]], [b"SREM", b"s", *members[::3]], *reads],
        ([b"SPOP", b"s"] for _ in members),
        [[b"HTTL", b"h", b"FIELDS", b"3", *members[:3]], [b"SMEMBERS", b"copy"], [b"DBSIZE"]],
    )
    client = world.client()
    replies = [client(*command) for command in commands]
    assert replies[-1] == 2
    check_dataset(keyspace)
    return [*replies, server.aof.take(), keyspace.hits, keyspace.misses, keyspace.changes]


@pytest.mark.slow
@pytest.mark.parametrize(("size", "width"), [(20, 1), (20, 20_000), (2000, 1), (2000, 200), (4200, 1)])
def test_replies_propagation_and_counters_are_the_same(size: int, width: int) -> None:
    members = [b"%0*d" % (width, number) for number in range(size)]
    in_python = World()
    in_python.server.gates.has_monitors = True  # leaves every command to Python
    assert outcome(World(), members) == outcome(in_python, members)

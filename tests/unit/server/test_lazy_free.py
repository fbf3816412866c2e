"""FLUSHALL ASYNC removes the keys at once and frees them over many turns."""

from itertools import count

import pytest

from shoal.node.server.lazy_free import SLICE_NS
from tests.unit.server.client import World, fields

KEYS = 3000


@pytest.fixture
def world():
    world = World()
    world.server.keyspace.databases[0].store.put_all((b"%d" % number, b"v") for number in range(KEYS))
    world.server.runner.timer.clock_ns = count(0, SLICE_NS).__next__
    return world


def pending(world):
    return sum(map(len, world.server.keyspace.discarded))


@pytest.mark.parametrize("command", ["FLUSHALL", "FLUSHDB"])
def test_an_asynchronous_flush_frees_a_slice_per_turn(world, command):
    client = world.client()
    assert (client(command, "ASYNC"), client("DBSIZE")) == ("OK", 0)
    assert int(fields(client("INFO", "memory"))["lazyfree_pending_objects"]) > KEYS / 2
    while before := pending(world):
        world.pass_time(20)
        assert 0 < before - pending(world) < KEYS / 5
        assert world.server.wants_turn or not pending(world)


def test_a_synchronous_flush_frees_everything_at_once(world):
    assert (world.client()("FLUSHALL", "SYNC"), pending(world)) == ("OK", 0)


def test_memory_that_is_being_freed_causes_no_eviction(world):
    client = world.client()
    client("FLUSHALL", "ASYNC")
    client("SET", "new", "v")
    client("CONFIG", "SET", "maxmemory", "100kb", "maxmemory-policy", "allkeys-lru")
    assert client("SET", "newer", "v") == "OK" and pending(world)
    while pending(world):
        world.pass_time(20)
    assert client("DBSIZE") == 2

"""Flushed keys and large values are removed at once and freed over many turns."""

import sys
import tracemalloc
from itertools import count, pairwise

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.server.jobs.lazy_free import SLICE_NS
from tests.unit.allocations import traced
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


def test_lazyfree_lazy_user_flush_changes_the_default_mode(world):
    client = world.client()
    client("CONFIG", "SET", "lazyfree-lazy-user-flush", "yes")
    assert client("FLUSHALL") == "OK" and pending(world)


def test_a_slice_frees_at_least_as_many_flushed_keys_as_were_added(world):
    client = world.client()
    client("FLUSHALL", "ASYNC")
    world.pass_time(20)
    before = pending(world)
    world.server.keyspace.databases[0].store.put_all((b"%d" % number, b"v") for number in range(KEYS // 2))
    world.pass_time(20)
    assert before - pending(world) >= KEYS // 2


def test_an_asynchronous_flush_does_not_free_the_index_of_field_expiries_at_once(world):
    client, keyspace = world.client(), world.server.keyspace
    for number in range(50):
        client("HSETEX", f"h{number}", "EX", 1000, "FIELDS", 1, "f", "v")
    heap = next(filter(None, keyspace.databases[0].expiring_hashes.heaps))
    references = sys.getrefcount(heap)
    client("FLUSHALL", "ASYNC")
    assert sys.getrefcount(heap) == references
    free_all(world)
    assert sys.getrefcount(heap) == references - 1


@pytest.mark.skipif(not IS_COMPILED, reason="pure Python frees whole groups of slots")
def test_the_last_keys_of_a_large_flush_are_freed_in_small_steps(world):
    store = world.server.keyspace.databases[0].store
    store.put_all((b"%d" % number, b"v") for number in range(20_000))
    keys, left = store.discard(), []
    while keys.free(128):
        left.append(len(keys))
    assert (left[0], left[-1]) == (20_000 - 128, 0)
    assert max(one - other for one, other in pairwise(left[-5:])) <= 8


# --- large values ----------------------------------------------------------------------------------

compiled_only = pytest.mark.skipif(not IS_COMPILED, reason="pure Python frees a value at once")

TEXTS = [b"%040d" % number for number in range(16_000)]
PAIRS = [word for text in TEXTS for word in (b"1", text)]
SHORT_PAIRS = [word for number in range(8000) for word in (b"%d" % number, b"v")]
FILLS = {
    "list": [("RPUSH", "k", *TEXTS)],
    "set": [("SADD", "k", *TEXTS)],
    "hash": [("HSET", "k", *PAIRS[::-1])],
    "expiring hash": [("HSETEX", "k", "EX", 1000, "FIELDS", 8000, *SHORT_PAIRS)],
    "sorted set": [("ZADD", "k", *PAIRS)],
    "stream": [
        ("CONFIG", "SET", "stream-node-max-entries", 4),
        ("EVAL", "for i = 1, 4200 do redis.call('XADD', 'k', i, 'f', 'v') end", 0),
        ("XGROUP", "CREATE", "k", "g", 0),
        ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">"),
    ],
}


def filled(kind):
    """A client of a server whose turns free one piece each."""
    world = World(enable_debug_command="yes")
    client = world.client()
    for command in FILLS[kind]:
        client(*command)
    world.server.runner.timer.clock_ns = count(0, 2 * SLICE_NS).__next__
    return world, client


def free_all(world):
    """Returns the allocated memory after each turn."""
    sizes = []
    while world.server.keyspace.discarded or world.server.keyspace.discarded_values:
        world.pass_time(20)
        sizes.append(tracemalloc.get_traced_memory()[0])
    return sizes


@pytest.mark.slow
@compiled_only
@pytest.mark.parametrize(
    ("kind", "command"),
    [
        *((kind, "UNLINK k") for kind in FILLS),
        *(("set", command) for command in ("DEL k", "SET k v", "PEXPIRE k 1", "FLUSHALL ASYNC")),
        ("set", "CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru"),
    ],
)
def test_no_turn_frees_much_of_a_large_value(kind, command):
    with traced():
        world, client = filled(kind)
        size, before = client("MEMORY", "USAGE", "k"), tracemalloc.get_traced_memory()[0]
        client(*command.split())
        world.pass_time(20)
        assert fields(client("INFO", "memory"))["lazyfree_pending_objects"] == "1"
        sizes = [before, *free_all(world)]
    assert before - sizes[-1] > size / 3  # Python keeps some objects for reuse
    assert max(one - other for one, other in pairwise(sizes)) < size / 4


@pytest.mark.slow
@compiled_only
@pytest.mark.parametrize("kind", FILLS)
def test_a_value_that_is_still_in_use_stays_whole(kind):
    world, client = filled(kind)
    keyspace, digest = world.server.keyspace, client("DEBUG", "DIGEST-VALUE", "k")
    expected = b"".join(SnapshotEncoder.rdb(keyspace, {}).slices(1 << 20))
    snapshot = SnapshotEncoder.rdb(keyspace, {})
    client("COPY", "k", "copy")
    client("UNLINK", "k")
    client("RENAME", "copy", "renamed")
    for _ in range(400):
        world.pass_time(20)
    assert len(keyspace.discarded_values) == 1  # it waits for the snapshot
    assert b"".join(snapshot.slices(1 << 20)) == expected
    free_all(world)
    assert client("DEBUG", "DIGEST-VALUE", "renamed") == digest
    check_dataset(keyspace)


@compiled_only
def test_a_set_can_change_while_its_pieces_are_being_dropped():
    world, client = filled("set")
    client("RENAME", "k", "renamed")
    client("SET", "k", "v")
    for start in range(0, len(TEXTS) - 2000, 2000):
        world.server.keyspace.discarded_values.free_piece()
        client("SREM", "renamed", *TEXTS[start : start + 2000])
    free_all(world)
    assert sorted(client("SMEMBERS", "renamed")) == [text.decode() for text in TEXTS[-2000:]]


@compiled_only
def test_values_that_a_script_creates_and_deletes_do_not_pile_up():
    world, client = filled("set")
    client("EVAL", "for i = 1, 10 do redis.call('SUNIONSTORE', 'other', 'k') end", 0)
    assert len(world.server.keyspace.discarded_values) <= 2

"""Commands from clients, which may have compiled handlers, leave a running snapshot unchanged."""

from random import Random
from unittest.mock import patch

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.snapshot import LARGE_VALUE_ELEMENTS
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from tests.unit.samples import load, plain_keyspace
from tests.unit.server.client import World

WRITES = [
    "SET {0} {2}",
    "SET {0} {2} EX 1000",
    "SET {0} " + "long" * 300,
    "MSET {0} {2} {1} a_value_that_needs_a_larger_entry",
    "INCR {0}",
    "DEL {0} {1}",
    "EXPIRE {0} 2000",
    "HSET {0} field {2}",
    "SADD {0} {2}",
    "ZADD {0} 1 {2}",
    "RPUSH {0} {2}",
    "LPOP {0}",
    "SADD large new{2}",
]


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru", "allkeys-lfu"])
@pytest.mark.parametrize("prefix", ["", "{tag}"])
def test_a_snapshot_holds_the_dataset_as_of_its_start(policy, prefix):
    world, rng = World(), Random(policy)
    client, keyspace = world.client(), world.server.keyspace

    def write(count):
        for template in rng.choices(WRITES, k=count):
            keys = [f"{prefix}{rng.randrange(1500)}" for _ in range(2)]
            client(*template.format(*keys, rng.randrange(1000)).split())

    client("CONFIG", "SET", "maxmemory-policy", policy)
    client("SADD", "large", *range(2 * LARGE_VALUE_ELEMENTS))
    write(2000)
    before, data = plain_keyspace(keyspace), b""
    for part in SnapshotEncoder.rdb(keyspace, {}).slices(500):
        data += part
        write(10)
    assert plain_keyspace(load(data)) == before != plain_keyspace(keyspace)
    assert not keyspace.held_values
    check_dataset(keyspace)


@pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")
def test_only_a_full_batch_needs_python():
    world, keys = World(), [b"%d" % number for number in range(1000)]
    client, database = world.client(), world.server.keyspace.databases[0]
    database.set_strings(keys, keys)
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
    world.client()("WATCH", keys[0])
    encoder = SnapshotEncoder.rdb(database.keyspace, {})
    with patch.object(database, "set", wraps=database.set) as python_set:
        for key in keys:
            client("SET", key, "new")
    assert (python_set.call_count, encoder.keys_written) == (1, len(keys))

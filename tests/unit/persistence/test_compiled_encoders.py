"""The compiled encoders write the bytes of the codecs."""

from contextlib import contextmanager
from itertools import product
from random import Random
from unittest.mock import patch

import pytest

from shoal.node.dataset.types.hashes import hash_of
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import codecs, rdb_writer
from shoal.node.persistence.rdb_primitives import encode_compressed, encode_string
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from tests.unit.persistence.random_values import commands_for
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="the pure implementation has only the codecs")


@contextmanager
def only_codecs():
    with (
        patch.object(rdb_writer, "IS_COMPILED", False),
        patch.multiple(codecs, IS_COMPILED=False, _encode_each=map),
    ):
        yield


def filled(seed):
    rng, world = Random(seed), World()
    client = world.client()
    client("CONFIG", "SET", "maxmemory-policy", ("noeviction", "allkeys-lru", "allkeys-lfu")[seed % 3])
    for number in range(60):
        client("SELECT", number % 2)
        for command in commands_for(rng, b"key:%d" % number * rng.choice([1, 20])):
            client(*command)
    world.pass_time(2000)
    return world.server.keyspace


def encodings(value):
    return [
        rdb_writer.encode_value(value, string, for_valkey=is_other, pads_listpacks=is_other)
        for string, is_other in product((encode_string, encode_compressed), (False, True))
    ]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_values_and_snapshots_have_the_same_bytes(seed):
    def snapshot(budget):
        options = {"compress": seed % 2 == 1, "for_valkey": seed % 4 > 1, "pads_listpacks": seed % 4 < 2}
        encoder = SnapshotEncoder.rdb(keyspace, {}, **options)
        return b"".join(encoder.slices(budget)), encoder.keys_written

    keyspace = filled(seed)
    values = [value for database in keyspace.databases for _, value in database.items()]
    with only_codecs():
        expected = list(map(encodings, values)), snapshot(1)  # a batch would change the order
    assert (list(map(encodings, values)), snapshot(1)) == expected
    assert snapshot(8192) == expected[1]


def test_extreme_times_and_the_members_of_a_large_sorted_set_have_the_same_bytes():
    expiring = hash_of([b"a", b"1", b"b", b"2", b"c", b"3"]).expiring()
    expiring.expiries.set(b"a", 0)
    expiring.expiries.set(b"c", 2**63 - 1)
    members = [b"m" * size for size in (*range(300), 1023, 1024, 16384, 2 << 20)]
    values = expiring, SortedSet.restored(members, [-0.0, 0.5, float("inf"), 3] * 76)
    with only_codecs():
        expected = list(map(encodings, values))
    assert list(map(encodings, values)) == expected


def test_a_large_hash_with_expiries_has_the_same_bytes_and_runs_no_python_for_each_field():
    texts = [b"t" * size for size in (*range(300), 1023, 1024, 16384, 1 << 20)]
    value = hash_of([text for pair in zip(texts, reversed(texts), strict=True) for text in pair]).expiring()
    for fields in (texts[::2], texts):
        for field in fields:
            value.expiries.set(field, 7 + len(field) ** 3)
        with only_codecs():
            expected = encodings(value)
        with patch.object(codecs, "_expiring_fields", None):
            assert encodings(value) == expected


def test_a_snapshot_of_small_values_runs_no_python_for_each_key():
    world = World()
    lines = "HSET h a 1; HSETEX e EX 9 FIELDS 1 a 1; SADD s a; ZADD z 1 a; RPUSH l a; XADD x * a 1"
    for line in lines.split(";"):
        world.client()(*line.split())
    with patch.object(rdb_writer, "_encode_whole", None):
        encoder = SnapshotEncoder.rdb(world.server.keyspace, {})
        encoder.step(8192)
    assert encoder.keys_written == 6

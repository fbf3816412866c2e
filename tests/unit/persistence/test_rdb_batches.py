"""Runs of keys are read and written exactly as single keys are."""

from random import Random
from struct import pack
from unittest.mock import patch

import pytest

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.storage.records import NO_ACCESS_INFO, AccessInfo
from shoal.node.dataset.structures.lfu import LfuSettings
from shoal.node.dataset.structures.listpack import assemble, encode_text
from shoal.node.dataset.types.hashes import hash_of
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue, type_of
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import dump_payload, rdb_reader
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.rdb_primitives import encode_compressed, encode_string
from shoal.node.persistence.rdb_reader import EntryBatch, RdbReader
from shoal.node.persistence.rdb_writer import RdbWriter, encode_value
from shoal.node.resp.replies import CommandError
from tests.unit.samples import NOW_MS, plain_keyspace

INTEGERS = b"\0\xc0\xff\xc1\x00\x80" + b"\0\xc2\1\2\3\x84\xc0\x07"
COMPRESSED = b"\0\1z\xc3\x05\x1e\0a\xe0\x14\0"


def container(rng):
    forms = rng.sample([b"m%d", b"%d", b"-7%d000", b"long" * 40 + b"%d"], rng.choice([1, 2, 4]))
    texts = [rng.choice(forms) % number for number in range(1, 7)]
    builders = [ListValue, SetValue.of, hash_of, lambda texts: SortedSet.restored(texts, [0.5, -3] * 3)]
    return rng.choice(builders)(texts)


def compact_keys():
    """A hash, a sorted set, a set and a list as listpacks, and an intset."""
    blob = encode_string(assemble(4, b"".join(map(encode_text, [b"a", b"1.5", b"b", b"-300"]))))
    integers = encode_string(pack("<IIhh", 2, 2, -5, 7))
    return b"\x10\1h%b\x11\1y%b\x14\1s%b\x12\1l\1\2%b\x0b\1i%b" % (blob, blob, blob, blob, integers)


def sample(rng, with_containers=True):
    writer = RdbWriter(compress=True)
    writer.header({})
    for number in range(30):
        pattern = rng.randbytes(5) + bytes(number % 2 * 200)  # pure Python compresses only zeros
        value = (pattern * 300)[: rng.choice([0, 3, 3, 20, 21, 63, 64, 1023, 1024])]
        expiry_ms = rng.choice([None, None, None, -1, NOW_MS, NOW_MS + 1])
        access = rng.choice(
            [NO_ACCESS_INFO] * 3 + [AccessInfo(1 << rng.randrange(40)), AccessInfo(None, 200)]
        )
        if with_containers and rng.random() < 0.4:
            value = container(rng)
        writer.add(0, b"key:%d" % number * rng.choice([1, 1, 20]), value, expiry_ms, access)
    return writer.take() + b"\0\1k\0" + INTEGERS + COMPRESSED + (compact_keys() if with_containers else b"")


def loaded(data, lfu_settings):
    keyspace = Keyspace(1)
    keyspace.now_ms, keyspace.lfu_settings = NOW_MS, lfu_settings
    loader = RdbLoader(keyspace)
    try:
        loader.feed(data[: len(data) // 2])
        loader.feed(data[len(data) // 2 :])
    except RdbError as error:
        return str(error), loader.reader.offset
    accesses = {key: keyspace.databases[0].store.last_access(key) for _, key in plain_keyspace(keyspace)}
    return plain_keyspace(keyspace), accesses, loader.loaded, loader.expired


@pytest.mark.slow
@pytest.mark.parametrize("damaged_bytes", [0, 1, 3])
def test_batches_load_the_same_keys_or_give_the_same_error(damaged_bytes):
    for seed in range(150):
        rng = Random(seed)
        data, lfu_settings = bytearray(sample(rng)), rng.choice([None, LfuSettings(rng)])
        for _ in range(damaged_bytes):
            data[rng.randrange(len(data))] = rng.randrange(256)
        with patch.object(rdb_reader, "decode_batch", lambda data, position: ((), (), position)):
            expected = loaded(bytes(data), lfu_settings)
        assert loaded(bytes(data), lfu_settings) == expected, seed


def restored(body):
    try:
        value = dump_payload.read_value(body)
    except CommandError as error:
        return str(error)
    type_of(value).check(value)
    return dump_payload.dump(value), value_bytes(value)


@pytest.mark.skipif(not IS_COMPILED, reason="the pure implementation has only one decoder")
@pytest.mark.parametrize("damaged_bytes", [0, 1])
def test_restore_reads_the_same_value_or_gives_the_same_error(damaged_bytes):
    for seed in range(600):
        rng = Random(seed)
        body = bytearray(b"".join(encode_value(container(rng), encode_compressed)))
        for _ in range(damaged_bytes):  # a byte from elsewhere often makes an element repeat
            body[rng.randrange(len(body))] = rng.choice([rng.choice(body), rng.randrange(256)])
        with patch.object(dump_payload, "IS_COMPILED", False):
            expected = restored(bytes(body))
        assert restored(bytes(body)) == expected, seed


@pytest.mark.parametrize("compress", [False, True])
def test_batches_are_encoded_to_the_same_bytes(compress):
    together, one_by_one = RdbWriter(compress=compress), RdbWriter(compress=compress)
    for seed in range(20):
        for event in RdbReader().feed(sample(Random(seed), with_containers=False)):
            if isinstance(event, EntryBatch):
                together.add_batch(seed, event.strings)
                for record in event.strings.records():
                    one_by_one.add(seed, *record)
    assert together.take() == one_by_one.take() != b""

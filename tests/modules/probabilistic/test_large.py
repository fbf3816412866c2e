"""Large filters in files and payloads."""

from __future__ import annotations

import tracemalloc
from random import Random

import pytest

from shoal.node.persistence import dump_payload
from shoal.node.persistence.aof_writer import commands_for
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.lzf import COMPRESSED_ZEROS, ZEROS, compress_part, decompress
from shoal.node.persistence.module_encoding import ItemReader
from shoal.node.persistence.rdb_primitives import compressed_head
from shoal.node.persistence.rdb_source import RdbSource
from shoal.type_kit.nodes import Node, rest_of


@pytest.mark.parametrize("create", [("BF.RESERVE", "a", 0.001, 5_000_000), ("CF.RESERVE", "a", 8_000_000)])
def test_a_sparse_filter_is_small_in_a_file_and_in_a_payload(create):
    node, copy, family = Node(1), Node(2), create[0][:2]
    node(*create)
    node(f"{family}.INSERT", "a", "ITEMS", *range(100))
    snapshot, payload = rest_of(node.start_snapshot()), node("DUMP", "a")
    assert max(len(snapshot), len(payload)) < 200_000
    copy.load_snapshot(snapshot)
    assert copy("DEBUG", "DIGEST") == node("DEBUG", "DIGEST")
    copy("RESTORE", "b", 0, payload)
    copy(f"{family}.INSERT", "b", "ITEMS", *range(100, 200))
    assert all(copy(f"{family}.MEXISTS", "b", *range(200)))
    assert copy("DUMP", "a") == payload


@pytest.mark.slow
@pytest.mark.parametrize("create", [("BF.RESERVE", "a", 0.001, 5_000_000), ("CF.RESERVE", "a", 8_000_000)])
def test_a_sparse_filter_is_small_as_commands(create):
    node, copy = Node(1), Node(2)
    node(*create)
    node(f"{create[0][:2]}.INSERT", "a", "ITEMS", *range(100))
    commands = list(commands_for(b"a", node.keyspace.databases[0].stored(b"a"), None))
    assert sum(len(word) for command in commands for word in command) < 200_000
    for command in commands:
        copy(*command)
    assert copy("DEBUG", "DIGEST") == node("DEBUG", "DIGEST")


def test_a_filter_without_long_runs_of_zeros_does_not_grow():
    node, contents = Node(1), b"\1\0\0\0\0\0\0\0" * (1 << 14)
    node("CF.RESERVE", "a", len(contents))
    node("CF.LOADCHUNK", "a", 1 + len(contents), contents)
    assert len(node("DUMP", "a")) < len(contents) + 100


@pytest.mark.slow
def test_the_empty_pages_of_a_filter_take_no_memory_in_dump_and_restore():
    node = Node(1)
    node("BF.RESERVE", "a", 0.001, 50_000_000)
    node("BF.ADD", "a", "x")
    tracemalloc.start()
    try:
        node("RESTORE", "b", 0, node("DUMP", "a"))
        assert tracemalloc.get_traced_memory()[1] < 20 << 20
    finally:
        tracemalloc.stop()
    assert node("BF.MEXISTS", "b", "x", "y") == [True, False]


def test_a_payload_that_restore_could_not_take_is_refused(monkeypatch):
    monkeypatch.setattr(dump_payload, "MAX_BYTES", 1 << 20)
    node = Node(1)
    node("BF.RESERVE", "a", 0.001, 100_000_000)
    assert node("DUMP", "a")
    node("CONFIG", "SET", "proto-max-bulk-len", "1mb")
    with pytest.raises(AssertionError, match="payload would be larger"):
        node("DUMP", "a")


def read_in_parts(packed, size, arriving):
    data, reader = b"\x05" + compressed_head(len(packed), size) + packed, ItemReader(0)
    reader.source = source = RdbSource(b"")
    loading = reader.string_parts(1000)
    try:
        while True:
            source.data = data[: max(next(loading), len(source.data) + arriving)]
    except StopIteration as done:
        return done.value


@pytest.mark.parametrize("arriving", [1, 777, 1 << 20])
def test_any_compressed_string_is_read_as_it_arrives(arriving):
    rng = Random(arriving)
    words = [bytes(3000), *(rng.randbytes(rng.randrange(200)) for _ in range(80))]
    text = b"".join(rng.choices(words, k=min(300 + arriving, 5000)))
    parts = read_in_parts(compress_part(text), len(text), arriving)
    assert b"".join(parts) == text and {len(part) for part in parts[:-1]} == {1000}


@pytest.mark.parametrize("arriving", [1, 1 << 20])
def test_empty_pages_are_recognized_only_between_instructions(arriving):
    zeros = COMPRESSED_ZEROS
    hidden = b"%cx%b" % (zeros[0] + 2, zeros)  # a longer literal swallows its first instruction
    packed = b"\x01ab" + zeros + zeros + b"\x20\x05" + hidden + zeros
    text = decompress(packed, size := 2 + 4 * len(ZEROS) + 3 + 2)
    assert b"".join(read_in_parts(packed, size, arriving)) == text


@pytest.mark.parametrize(
    ("packed", "size"), [(b"\x01ab", 1), (b"\x01ab", 3), (b"\x02ab", 3), (b"\x00a\x20\x05", 4), (b"", 1)]
)
def test_a_damaged_compressed_string_is_refused(packed, size):
    with pytest.raises(RdbError):
        read_in_parts(packed, size, 1)

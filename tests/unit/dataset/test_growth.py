"""Compiled tables and heaps grow in small parts: no write allocates in proportion to what is there."""

from __future__ import annotations

import tracemalloc

import pytest

from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.writer import encode_command
from tests.unit.allocations import traced
from tests.unit.server.client import World

ELEMENTS = 50_000
PER_STEP = 50
MAX_STEP_BYTES = 100_000
"""A flat table or heap takes eight bytes per element, so its last resize needs more than twice as much."""
WRITES = {
    "keys with a TTL in one slot": lambda name: (b"SET", b"{tag}" + name, b"value", b"EX", b"1000"),
    "hash": lambda name: (b"HSET", b"key", name, b"value"),
    "set": lambda name: (b"SADD", b"key", name),
    "sorted set": lambda name: (b"ZADD", b"key", b"1", name),
}


@pytest.mark.slow
@pytest.mark.skipif(not IS_COMPILED, reason="test_key_expiry.py and test_table.py cover pure Python")
@pytest.mark.parametrize("kind", WRITES)
def test_no_write_allocates_a_whole_compiled_table(kind: str) -> None:
    client, write, largest = World().client(), WRITES[kind], 0
    commands = [encode_command(write(b"element:%d" % number)) for number in range(ELEMENTS)]
    steps = [b"".join(commands[first : first + PER_STEP]) for first in range(0, ELEMENTS, PER_STEP)]
    client.send(steps[0])  # the first key allocates the table of slots
    with traced():
        for step in steps[1:]:
            tracemalloc.reset_peak()
            before, _ = tracemalloc.get_traced_memory()
            client.send(step)
            largest = max(largest, tracemalloc.get_traced_memory()[1] - before)
            client.received()
        total, _ = tracemalloc.get_traced_memory()
    assert total > 10 * ELEMENTS, "the elements are stored where tracemalloc sees them"
    assert largest < MAX_STEP_BYTES

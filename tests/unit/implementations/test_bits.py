"""BITOP ONE and the widest fields of BITFIELD run in compiled code, with the results of Python."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest

from shoal.node.implementation import IS_COMPILED
from tests.unit.implementations.handler_calls import run
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")

NUMBERS = [0, 1, -1, 2**62 - 1, 2**62, -(2**62), -(2**62) - 1, 2**63 - 1, -(2**63)]


@pytest.mark.parametrize("keys", ["a", "a a", "a b", "b a c", "a b none c b d a"])
def test_bitop_one(keys):
    client, rng, strings = World().client(), Random(1), {"none": b""}
    for key, size in zip("abcd", (21, 7, 40, 8), strict=True):
        strings[key] = rng.randbytes(size)
        client("SET", key, strings[key])
    sources = [strings[key] for key in keys.split()]
    size = max(map(len, sources))
    bits = [f"{int.from_bytes(source.ljust(size, bytes(1))):0{8 * size}b}" for source in sources]
    expected = "".join("01"[column.count("1") == 1] for column in zip(*bits, strict=True))
    assert run(client, f"BITOP ONE a {keys}") == ([size], [])
    assert client.session.db.stored(b"a") == int(expected, 2).to_bytes(size)


@pytest.mark.slow
@pytest.mark.parametrize("field", ["i1", "u1", "i62", "u62", "i63", "u63", "i64"])
def test_fields_at_their_limits(field):
    client = World().client()
    client("SETBIT", "compiled", 99, 0)
    for overflow, action, first, second in product(
        ["WRAP", "SAT", "FAIL"], ["SET", "INCRBY"], *[NUMBERS] * 2
    ):
        operations = f"INCRBY {field} 3 {first} OVERFLOW {overflow} {action} {field} 3 {second} GET {field} 3"
        # Only Python creates a key.
        lines = f"DEL new; BITFIELD new {operations}; BITFIELD compiled SET {field} 3 0 {operations}"
        (_, expected, found), in_python = run(client, lines)
        assert found[1:] == expected, operations
        if action == "INCRBY" or second >= 0:
            assert in_python == ["BITFIELD"]


def test_a_read_beyond_the_end_finds_zeros():
    client = World().client()
    client("SETBIT", "k", 7, 1)
    lines = "BITFIELD k INCRBY u8 0 2 GET u8 4 GET i8 900; STRLEN k; BITFIELD_RO none GET i5 3; EXISTS none"
    assert run(client, lines) == ([[3, 48, 0], 1, [0], 0], [])

"""BITOP ONE and the rare cases of BITFIELD run in compiled code, with the results of Python."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest

from shoal.node.commands.string.bitfields import bitfield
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
        client("DEL", "python")
        expected = bitfield(client.session, b"python", *operations.encode().split())
        lines = f"DEL new; BITFIELD new {operations}; BITFIELD compiled SET {field} 3 0 {operations}"
        (_, created, found), in_python = run(client, lines)
        assert created == found[1:] == expected, operations
        if action == "INCRBY" or second >= 0:
            assert in_python == []


@pytest.mark.parametrize("setup", ["DEL k", "SET k ab EX 9", "SET k abcdefgh", "SET k 12", "SETBIT k 3 1"])
@pytest.mark.parametrize(
    "operations",
    ["SET u8 #3 0 GET u8 0 INCRBY u4 0 0", "OVERFLOW FAIL INCRBY u2 20 9", "INCRBY u8 0 0", "SET i5 999 3"],
)
def test_a_write_creates_or_extends_the_string_as_python_does(setup, operations):
    outcomes = []
    # The compiled handler declines a command that ends with an OVERFLOW after its 32nd operation.
    for ending, handlers in (("", []), (" OVERFLOW WRAP", ["BITFIELD"])):
        client = World().client()
        run(client, setup)
        reads = " GET u1 0" * (32 - sum(word in ("SET", "GET", "INCRBY") for word in operations.split()))
        replies, in_python = run(client, f"BITFIELD k {operations}{reads}{ending}")
        assert in_python == handlers
        state, _ = run(client, "GET k; PTTL k; OBJECT ENCODING k; MEMORY USAGE k")
        outcomes.append((replies, state, client.server.keyspace.changes))
    assert outcomes[0] == outcomes[1]


def test_a_read_beyond_the_end_finds_zeros():
    client = World().client()
    client("SETBIT", "k", 7, 1)
    lines = "BITFIELD k INCRBY u8 0 2 GET u8 4 GET i8 900; STRLEN k; BITFIELD_RO none GET i5 3; EXISTS none"
    assert run(client, lines) == ([[3, 48, 0], 1, [0], 0], [])

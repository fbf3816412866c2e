"""Generated bit commands give the same replies and data as Redis 8.0."""

from __future__ import annotations

import pytest

from tests.differential.executor import RealServer
from tests.differential.grammar import INTEGERS, KEYS, Part, any_case, concat, integers, one_of, pick, several
from tests.differential.twin import Twin, run_any
from tests.peers import REDIS88_SERVER, needs

pytestmark = needs(REDIS88_SERVER)

OFFSETS = one_of(integers(0, 40), pick(-1, "x", 1 << 32, (1 << 63) - 1))
BITS = pick(0, 1, 0, 1, 2, -1, "x")
VALUES = pick("", b"\xff", b"\xff\xff\xff", b"\x00\x00", b"\x0f\xf0\xaa", "foobar", b"\xff\xfe")
TYPES = pick("u1", "u8", "i8", "i5", "u63", "i64", "u64", "i65", "u0", "i1", "x8", "i")
FIELD_OFFSETS = one_of(integers(0, 30), pick("#0", "#1", "#2", "#", "-1", "#-1", "x"))
FIELD_OPERATION = one_of(
    concat("GET", TYPES, FIELD_OFFSETS),
    concat(any_case("SET", "INCRBY"), TYPES, FIELD_OFFSETS, INTEGERS),
    concat(any_case("SET", "INCRBY"), pick("u4", "i4"), integers(0, 9), integers(-20, 20)),
    concat("OVERFLOW", any_case("WRAP", "SAT", "FAIL", "BOGUS")),
    any_case("GET", "BOGUS"),
)

BIT_COMMANDS: list[Part] = [
    concat("SET", KEYS, VALUES),
    concat("SETBIT", KEYS, OFFSETS, BITS),
    concat("GETBIT", KEYS, OFFSETS),
    concat("BITCOUNT", KEYS, several(INTEGERS, 2)),
    concat("BITCOUNT", KEYS, INTEGERS, INTEGERS, any_case("BIT", "BYTE", "BOGUS")),
    concat("BITPOS", KEYS, BITS, several(INTEGERS, 2)),
    concat("BITPOS", KEYS, BITS, INTEGERS, INTEGERS, any_case("BIT", "BYTE", "BOGUS")),
    concat("BITOP", any_case("AND", "OR", "XOR", "NOT", "BOGUS"), KEYS, several(KEYS, 3, 1)),
    concat(any_case("BITFIELD", "BITFIELD_RO"), KEYS, several(FIELD_OPERATION)),
    concat("GET", KEYS),
    concat("RPUSH", KEYS, "element"),
]
NEWER_OPERATIONS: list[Part] = [
    concat("SET", KEYS, VALUES),
    concat("BITOP", any_case("DIFF", "DIFF1", "ANDOR", "ONE"), KEYS, several(KEYS, 4, 1)),
    concat("SETBIT", KEYS, OFFSETS, BITS),
    concat("GET", KEYS),
    concat("RPUSH", KEYS, "element"),
]


def test_bit_commands_match_redis(twin: Twin) -> None:
    run_any(twin, BIT_COMMANDS)


def test_newer_operations_match_redis(redis88: RealServer) -> None:
    run_any(Twin(redis88), NEWER_OPERATIONS)


@pytest.mark.parametrize("overflow", ["WRAP", "SAT", "FAIL"])
@pytest.mark.parametrize("kind", ["i1", "i8", "i62", "i63", "i64", "u1", "u8", "u63"])
def test_bitfield_overflow_at_the_64_bit_limits_matches_redis(twin: Twin, kind: str, overflow: str) -> None:
    lowest, highest = -(1 << 63), (1 << 63) - 1
    edges = [lowest, lowest + 127, lowest + 128, -(1 << 62) - 1, -(1 << 62), 1 << 62, highest, -2, 0, 255]
    args = [
        (b"BITFIELD", b"%d" % place, b"OVERFLOW", overflow.encode(), name, kind.encode(), b"0", b"%d" % edge)
        for place, edge in enumerate(edges)
        for name in (b"SET", b"INCRBY", b"INCRBY")
    ]
    twin.check(args)

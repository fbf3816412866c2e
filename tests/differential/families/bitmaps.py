"""The grammar of bit commands."""

from __future__ import annotations

from tests.differential.grammar import INTEGERS, KEYS, Part, any_case, concat, integers, one_of, pick, several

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

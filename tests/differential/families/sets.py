"""The grammar of set commands."""

from __future__ import annotations

from tests.differential.grammar import (
    INTEGERS,
    KEYS,
    ODD_COUNTS,
    ODD_NUMBERS,
    Part,
    any_case,
    concat,
    one_of,
    pick,
    several,
)

MEMBERS = pick("a", "b", "c", "1", "02", "", b"\x00\xff\r\n", *ODD_NUMBERS)
LIMIT = one_of(concat(any_case("LIMIT"), INTEGERS), pick("LIMIT"), pick("BOGUS"))
COUNTED_KEYS = one_of(concat("1", KEYS), concat("2", KEYS, KEYS), concat(INTEGERS, KEYS))

SET_COMMANDS: list[Part] = [
    concat("SADD", KEYS, several(MEMBERS, 5, 1)),
    concat("SADD", KEYS, several(MEMBERS, 5, 1)),
    concat("SREM", KEYS, several(MEMBERS, 3, 1)),
    concat("SMOVE", KEYS, KEYS, MEMBERS),
    concat(any_case("SMEMBERS", "SCARD"), KEYS),
    concat("SISMEMBER", KEYS, MEMBERS),
    concat("SMISMEMBER", KEYS, several(MEMBERS, 3, 1)),
    concat(any_case("SUNION", "SINTER", "SDIFF"), several(KEYS, 4, 1)),
    concat(any_case("SUNIONSTORE", "SINTERSTORE", "SDIFFSTORE"), KEYS, several(KEYS, 4, 1)),
    concat("SINTERCARD", COUNTED_KEYS, several(LIMIT, 2)),
    concat(any_case("SPOP", "SRANDMEMBER"), KEYS, pick(0, 0, 100, *ODD_COUNTS)),
    concat(any_case("SPOP", "SRANDMEMBER"), KEYS, "1", "2"),
    concat("SET", KEYS, "text"),
    concat("DEL", KEYS),
    concat("PEXPIREAT", KEYS, "4000000000000"),
]

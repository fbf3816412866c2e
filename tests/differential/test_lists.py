"""Generated list commands give the same replies and data as Redis 8.0."""

from __future__ import annotations

from tests.differential.grammar import INTEGERS, KEYS, Part, any_case, concat, integers, one_of, pick, several
from tests.differential.twin import Twin, run_any
from tests.peers import REDIS88_SERVER, needs

pytestmark = needs(REDIS88_SERVER)

ELEMENTS = pick("a", "b", "c", "", b"\x00\xff\r\n")
SIDES = any_case("LEFT", "RIGHT")
ANY_SIDE = one_of(SIDES, pick("MIDDLE"))
COUNT = one_of(concat(any_case("COUNT"), INTEGERS), pick("COUNT"))
LPOS_OPTION = one_of(concat(any_case("RANK", "COUNT", "MAXLEN"), integers(-4, 5)), concat("COUNT", INTEGERS))
LISTS = one_of(concat("1", KEYS), concat("2", KEYS, KEYS), concat(INTEGERS, KEYS))
INDEXES = one_of(integers(-12, 12), integers(-3, 3), pick(100, -100, 1 << 63, "", "x", "01", "1.0"))
"""For LSET. Redis 8.0 and Valkey 8.1 cut its index to 32 bits and overwrite the wrong element; we refuse."""

LIST_COMMANDS: list[Part] = [
    concat(any_case("LPUSH", "RPUSH"), KEYS, several(ELEMENTS, 8, 1)),
    concat(any_case("LPUSH", "RPUSH"), KEYS, several(ELEMENTS, 8, 1)),
    concat(any_case("LPUSHX", "RPUSHX"), KEYS, several(ELEMENTS, 2, 1)),
    concat(any_case("LPOP", "RPOP"), KEYS),
    concat(any_case("LPOP", "RPOP"), KEYS, several(INTEGERS, 2, 1)),
    concat("LMPOP", LISTS, ANY_SIDE, several(COUNT, 1)),
    concat("LMOVE", KEYS, KEYS, SIDES, ANY_SIDE),
    concat("RPOPLPUSH", KEYS, KEYS),
    concat("LLEN", KEYS),
    concat(any_case("LRANGE", "LTRIM"), KEYS, INTEGERS, INTEGERS),
    concat("LRANGE", KEYS, integers(-8, 8), integers(-8, 8)),
    concat("LTRIM", KEYS, integers(-3, 3), integers(-3, 8)),
    concat("LINDEX", KEYS, INTEGERS),
    concat("LSET", KEYS, INDEXES, ELEMENTS),
    concat("LINSERT", KEYS, any_case("BEFORE", "AFTER", "BESIDE"), ELEMENTS, ELEMENTS),
    concat("LREM", KEYS, INTEGERS, ELEMENTS),
    concat("LREM", KEYS, integers(-3, 3), ELEMENTS),
    concat("LPOS", KEYS, ELEMENTS),
    concat("LPOS", KEYS, ELEMENTS, several(LPOS_OPTION)),
    concat("SET", KEYS, "text"),
    concat("DEL", KEYS),
    concat("PEXPIREAT", KEYS, "4000000000000"),
]


def test_list_commands_match_redis(twin: Twin) -> None:
    run_any(twin, LIST_COMMANDS)


LONG_INDEXES = integers(-150, 150)
MEMBERS = one_of(integers(0, 70), ELEMENTS)
MANY = one_of(concat(*range(70)), concat(*range(0, 200, 3), b"\r\n", *range(66)), concat(*["same"] * 70))
"""Enough elements to fill a list's packed inner nodes."""

LONG_LIST_COMMANDS: list[Part] = [
    concat(any_case("LPUSH", "RPUSH"), KEYS, MANY),
    concat(any_case("LPUSH", "RPUSH"), KEYS, MANY),
    concat(any_case("LPUSH", "RPUSH"), KEYS, several(ELEMENTS, 8, 1)),
    concat(any_case("LPOP", "RPOP"), KEYS, integers(0, 40)),
    concat("LMOVE", KEYS, KEYS, SIDES, SIDES),
    concat(any_case("LRANGE"), KEYS, LONG_INDEXES, LONG_INDEXES),
    concat(any_case("LRANGE"), KEYS, LONG_INDEXES, LONG_INDEXES),
    concat("LTRIM", KEYS, integers(-3, 60), integers(-60, -1)),
    concat("LINDEX", KEYS, LONG_INDEXES),
    concat("LSET", KEYS, LONG_INDEXES, ELEMENTS),
    concat("LINSERT", KEYS, any_case("BEFORE", "AFTER"), MEMBERS, ELEMENTS),
    concat("LREM", KEYS, integers(-12, 12), MEMBERS),
    concat(
        "LPOS", KEYS, MEMBERS, "RANK", one_of(integers(-3, -1), integers(1, 3)), "MAXLEN", integers(0, 150)
    ),
    concat("SORT", KEYS, "ALPHA", "STORE", KEYS),
    concat("COPY", KEYS, KEYS, "REPLACE"),
]


def test_commands_on_long_lists_match_redis(twin: Twin) -> None:
    run_any(twin, LONG_LIST_COMMANDS)

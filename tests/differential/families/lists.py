"""The grammar of list commands."""

from __future__ import annotations

from tests.differential.grammar import INTEGERS, KEYS, Part, any_case, concat, integers, one_of, pick, several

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

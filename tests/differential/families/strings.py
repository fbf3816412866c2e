"""The grammar of string commands."""

from __future__ import annotations

from tests.differential.grammar import (
    FUTURE_MS,
    INTEGERS,
    KEYS,
    PAST_MS,
    TEXTS,
    Part,
    any_case,
    concat,
    integers,
    one_of,
    pick,
    several,
)

ABSOLUTE = one_of(
    concat("PXAT", FUTURE_MS), concat("EXAT", pick(4_000_000_000, 0, -1, "x", 9223372036854776))
)
EXPIRATION = one_of(ABSOLUTE, concat(any_case("EX", "PX"), pick(0, -1, "x", (1 << 63) - 1)))
SET_OPTION = one_of(any_case("NX", "XX", "GET", "KEEPTTL"), EXPIRATION, any_case("PERSIST", "EX", "BOGUS"))
GETEX_OPTION = one_of(EXPIRATION, any_case("PERSIST"), any_case("KEEPTTL", "EX"), concat("PXAT", PAST_MS))
LCS_OPTION = one_of(any_case("LEN", "IDX", "WITHMATCHLEN", "MINMATCHLEN"), concat("MINMATCHLEN", INTEGERS))

STRING_COMMANDS: list[Part] = [
    concat("SET", KEYS, TEXTS),
    concat("SET", KEYS, TEXTS, several(SET_OPTION)),
    concat("GET", KEYS),
    concat("GETEX", KEYS, several(GETEX_OPTION, 2)),
    concat("GETDEL", KEYS),
    concat("GETSET", KEYS, TEXTS),
    concat("SETNX", KEYS, TEXTS),
    concat(any_case("SETEX", "PSETEX"), KEYS, pick(0, -5, "x", (1 << 63) - 1, 1 << 60), TEXTS),
    concat("MGET", several(KEYS, 4, 1)),
    concat(any_case("MSET", "MSETNX"), several(concat(KEYS, TEXTS), 3, 1)),
    concat(any_case("MSET", "MSETNX"), KEYS, TEXTS, KEYS),
    concat("APPEND", KEYS, TEXTS),
    concat("STRLEN", KEYS),
    concat("SETRANGE", KEYS, one_of(integers(-2, 60), pick((1 << 63) - 1, "x")), TEXTS),
    concat(any_case("GETRANGE", "SUBSTR"), KEYS, INTEGERS, INTEGERS),
    concat(any_case("INCR", "DECR"), KEYS),
    concat(any_case("INCRBY", "DECRBY"), KEYS, INTEGERS),
    concat("INCRBYFLOAT", KEYS, TEXTS),
    concat("LCS", KEYS, KEYS, several(LCS_OPTION)),
    concat("RPUSH", KEYS, "element"),
    concat("DEL", KEYS),
    concat("TYPE", KEYS),
    concat("PEXPIRETIME", KEYS),
]

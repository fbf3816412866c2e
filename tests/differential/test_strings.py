"""Generated string commands give the same replies and data as Redis 8.0."""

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
from tests.differential.twin import Twin, run_any
from tests.peers import REDIS88_SERVER, needs

pytestmark = needs(REDIS88_SERVER)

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


def test_string_commands_match_redis(twin: Twin) -> None:
    run_any(twin, STRING_COMMANDS)


def test_hexadecimal_numbers_are_added_with_all_bits_of_a_long_double(twin: Twin) -> None:
    twin.check([(b"SET", b"a", b"0x109223372036854775800"), (b"INCRBYFLOAT", b"a", b"-9223372036854775809")])
    twin.check([(b"SET", b"a", b"-0xFFFFFFFFFFFFFFFF"), (b"INCRBYFLOAT", b"a", b"1"), (b"GET", b"a")])


def test_numbers_of_thousands_of_digits_are_added_and_read_again(twin: Twin) -> None:
    added = [
        (b"INCRBYFLOAT", b"a", b"1e4930"),
        (b"INCRBYFLOAT", b"a", b"-1"),
        (b"HINCRBYFLOAT", b"h", b"f", b"1e4932"),
    ]
    twin.check([(b"SET", b"a", b"1.5e4931"), *added, *added, (b"GET", b"a")])

"""The grammar of hash field expiry commands."""

from __future__ import annotations

from tests.differential.grammar import (
    INTEGERS,
    ODD_NUMBERS,
    TEXTS,
    TTLS,
    Part,
    any_case,
    concat,
    one_of,
    pick,
    several,
)

LATER = 5_000_000_000_000
EVEN_LATER = 6_000_000_000_000
LATEST = (1 << 46) - 1


KEY = pick("h", "i", b"\x00\xff\r\n")
FIELD = pick("a", "b", "c", "d", "", b"\xff\x00")
NUMBER = pick(1, 1, 2, 3, 0, *ODD_NUMBERS)
FIELDS = one_of(
    concat("FIELDS", 1, FIELD),
    concat("FIELDS", 2, FIELD, FIELD),
    concat("FIELDS", 3, FIELD, FIELD, FIELD),
    concat(any_case("FIELDS", "FELDS"), NUMBER, several(FIELD, 3)),
)
PAIRS = one_of(
    concat("FIELDS", 1, FIELD, TEXTS),
    concat("FIELDS", 2, FIELD, TEXTS, FIELD, TEXTS),
    concat(any_case("FIELDS", "FELDS"), NUMBER, several(concat(FIELD, TEXTS), 3)),
)
EXPIRY_MS = pick(1, LATER, LATER, EVEN_LATER, LATEST, LATEST + 1)
EXPIRY_OPTION = one_of(
    concat(any_case("PXAT"), EXPIRY_MS),
    concat("EXAT", pick(1, 5_000_000_000, LATEST // 1000, LATEST // 1000 + 1)),
    concat(any_case("EX", "PX", "EXAT", "PXAT"), TTLS),
)
CONDITION = several(any_case("NX", "XX", "GT", "LT", "BOGUS"), 1)
FIELD_EXPIRY: list[Part] = [
    concat("HPEXPIREAT", KEY, EXPIRY_MS, CONDITION, FIELDS),
    concat("HEXPIREAT", KEY, pick(1, 5_000_000_000, LATEST // 1000 + 1), CONDITION, FIELDS),
    concat(any_case("HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT"), KEY, TTLS, CONDITION, FIELDS),
    concat("HPERSIST", KEY, FIELDS),
    concat(any_case("HPEXPIRETIME", "HEXPIRETIME", "HPTTL", "HTTL"), KEY, FIELDS),
    concat("HGETEX", KEY, several(one_of(any_case("PERSIST", "KEEPTTL"), EXPIRY_OPTION), 1), FIELDS),
    concat("HGETEX", KEY, several(one_of(any_case("PERSIST", "KEEPTTL"), EXPIRY_OPTION), 2), FIELDS),
    concat("HGETDEL", KEY, FIELDS),
    concat(
        "HSETEX",
        KEY,
        several(any_case("FNX", "FXX"), 1),
        several(one_of(any_case("KEEPTTL", "PERSIST"), EXPIRY_OPTION), 1),
        PAIRS,
    ),
    concat("HSETEX", KEY, several(one_of(any_case("FNX", "FXX", "KEEPTTL"), EXPIRY_OPTION), 3), PAIRS),
    concat("HPEXPIREAT", KEY, EXPIRY_MS, CONDITION, FIELDS, several(one_of(CONDITION, FIELDS), 2)),
    concat("HGETEX", KEY, FIELDS, several(one_of(any_case("PERSIST", "EX"), EXPIRY_OPTION, FIELDS), 2)),
    concat("HSETEX", KEY, PAIRS, several(one_of(any_case("FXX", "KEEPTTL", "FIELDS"), EXPIRY_OPTION), 2)),
    concat("HSET", KEY, FIELD, TEXTS),
    concat("HSET", KEY, several(concat(FIELD, TEXTS), 4, 1)),
    concat("HSETNX", KEY, FIELD, TEXTS),
    concat("HINCRBY", KEY, FIELD, INTEGERS),
    concat("HINCRBYFLOAT", KEY, FIELD, TEXTS),
    concat("HDEL", KEY, several(FIELD, 3, 1)),
    concat(any_case("HGET", "HEXISTS", "HSTRLEN"), KEY, FIELD),
    concat(any_case("HGETALL", "HKEYS", "HVALS", "HLEN"), KEY),
    concat("HMGET", KEY, several(FIELD, 3, 1)),
    concat(any_case("COPY", "RENAME", "RENAMENX"), KEY, KEY),
    concat("COPY", KEY, KEY, "REPLACE"),
    concat("OBJECT", "ENCODING", KEY),
    concat("SET", KEY, "text"),
    concat("DEL", KEY),
]

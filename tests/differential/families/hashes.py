"""The grammar of hash commands."""

from __future__ import annotations

from tests.differential.grammar import (
    INTEGERS,
    KEYS,
    ODD_COUNTS,
    TEXTS,
    Part,
    any_case,
    concat,
    pick,
    several,
)

FIELDS = pick("f", "g", "h", "", b"\x00\xff\r\n")
RANDOM_COUNTS = pick(0, 0, 100, *ODD_COUNTS)

HASH_COMMANDS: list[Part] = [
    concat("HSET", KEYS, FIELDS, TEXTS),
    concat(any_case("HSET", "HMSET"), KEYS, several(concat(FIELDS, TEXTS), 3, 1)),
    concat(any_case("HSET", "HMSET"), KEYS, FIELDS, TEXTS, FIELDS),
    concat("HSETNX", KEYS, FIELDS, TEXTS),
    concat("HDEL", KEYS, several(FIELDS, 3, 1)),
    concat(any_case("HGET", "HEXISTS", "HSTRLEN"), KEYS, FIELDS),
    concat("HMGET", KEYS, several(FIELDS, 3, 1)),
    concat(any_case("HGETALL", "HKEYS", "HVALS", "HLEN"), KEYS),
    concat("HINCRBY", KEYS, FIELDS, INTEGERS),
    concat("HINCRBYFLOAT", KEYS, FIELDS, TEXTS),
    concat("HRANDFIELD", KEYS, RANDOM_COUNTS, several(any_case("WITHVALUES", "BOGUS"), 2)),
    concat("HRANDFIELD", KEYS, pick((1 << 63) - 1, -(1 << 62) - 1), "WITHVALUES"),
    concat("SET", KEYS, "text"),
    concat("DEL", KEYS),
    concat("PEXPIREAT", KEYS, "4000000000000"),
]

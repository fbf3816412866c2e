"""The grammar of commands on keys of any type."""

from __future__ import annotations

from tests.differential.grammar import (
    FUTURE_MS,
    KEYS,
    ODD_NUMBERS,
    PAST_MS,
    TTLS,
    Part,
    any_case,
    concat,
    one_of,
    pick,
    several,
)

CONDITIONS = several(any_case("NX", "XX", "GT", "LT", "BOGUS"), 2)
FUTURE_SECONDS = pick(4_000_000_000, 4_000_000_001, 5_000_000_000)
DATABASE = pick(0, 1, 2, 3, 15, 16, -1, *ODD_NUMBERS)
COPY_OPTION = one_of(any_case("REPLACE", "DB", "BOGUS"), concat("DB", DATABASE))
SCAN_OPTION = one_of(
    concat("MATCH", pick("*", "[ab]", "{t}?", "x")),
    concat("COUNT", pick(1000, 0, *ODD_NUMBERS)),
    concat("TYPE", any_case("string", "list", "none")),
    any_case("MATCH", "COUNT", "TYPE", "BOGUS"),
)

KEY_COMMANDS: list[Part] = [
    concat("SET", KEYS, pick("1", "text", "y" * 45)),
    concat("RPUSH", KEYS, "a", "b"),
    concat("SADD", KEYS, "1", "2"),
    concat("HSET", KEYS, "field", "value"),
    concat("ZADD", KEYS, "1.5", "member"),
    concat("APPEND", KEYS, "more"),
    concat(any_case("DEL", "UNLINK", "EXISTS", "TOUCH"), several(KEYS, 3, 1)),
    concat("TYPE", KEYS),
    concat("EXPIRE", KEYS, pick(100, 5000, 0, -1, 9223372036854775, -9223372036854776), CONDITIONS),
    concat("PEXPIRE", KEYS, pick(1 << 63, (1 << 63) - 1, -(1 << 63), 0, -1), CONDITIONS),
    concat("EXPIREAT", KEYS, one_of(FUTURE_SECONDS, pick(1, -1)), CONDITIONS),
    concat("PEXPIREAT", KEYS, one_of(FUTURE_MS, PAST_MS), CONDITIONS),
    concat(any_case("EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"), KEYS, TTLS),
    concat("PERSIST", KEYS),
    concat(any_case("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"), KEYS),
    concat(any_case("RENAME", "RENAMENX"), KEYS, KEYS),
    concat("COPY", KEYS, KEYS, several(COPY_OPTION, 2)),
    concat("MOVE", KEYS, DATABASE),
    concat("SELECT", pick(0, 1)),
    concat("SWAPDB", DATABASE, DATABASE),
    concat(any_case("FLUSHDB", "FLUSHALL"), several(any_case("ASYNC", "SYNC", "BOGUS"), 2, 1)),
    concat("DBSIZE"),
    concat("KEYS", pick("*", "?", "[a-b]", "{t}*", "x")),
    concat("SCAN", "0", several(SCAN_OPTION, 2), "COUNT", "1000"),
    concat("SCAN", pick("0", "0", "0", "00", *ODD_NUMBERS), several(SCAN_OPTION, 2)),
    concat("OBJECT", any_case("ENCODING", "FREQ", "IDLETIME"), KEYS),
    concat("RESTORE", KEYS, TTLS, "payload", several(any_case("REPLACE", "ABSTTL", "IDLETIME", "FREQ"))),
]

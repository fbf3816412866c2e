"""Generated generic commands give the same replies and data as Redis 8.0."""

from __future__ import annotations

import pytest

from tests.differential.comparison import Command, dump
from tests.differential.executor import LocalServer, RealServer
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
from tests.differential.twin import Twin, run_any
from tests.peers import REDIS88_SERVER, needs

pytestmark = needs(REDIS88_SERVER)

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


def test_key_commands_match_redis(twin: Twin) -> None:
    run_any(twin, KEY_COMMANDS)


PAYLOAD_MAKERS: list[Command] = [
    ("SET", "key", "text"),
    ("SET", "key", "12345"),
    ("RPUSH", "key", "a", "b", "c"),
    ("SADD", "key", "1", "2", "3"),
    ("SADD", "key", "x", "y"),
    ("HSET", "key", "f", "1", "g", "2"),
    ("ZADD", "key", "1.5", "a", "-inf", "b"),
]


@pytest.mark.parametrize("maker", PAYLOAD_MAKERS, ids=str)
def test_payloads_travel_in_both_directions(redis88: RealServer, maker: Command) -> None:
    redis88.run("SELECT", 0)
    local = LocalServer()
    for source, target in ((local, redis88), (redis88, local)):
        for server in (source, target):
            server.run("FLUSHALL")
        source.run(*maker)
        payload = source.run("DUMP", "key").value
        assert isinstance(payload, bytes)
        assert target.run("RESTORE", "key", 4_000_000_000_000, payload, "ABSTTL").value == b"OK"
        source.run("PEXPIREAT", "key", 4_000_000_000_000)
        assert dump(target) == dump(source)
        assert target.run("RESTORE", "key", 0, payload).value == (
            "error",
            "BUSYKEY Target key name already exists.",
        )
        assert target.run("RESTORE", "key", 1, payload, "REPLACE", "ABSTTL").value == b"OK"
        assert target.run("EXISTS", "key").value == 0

"""String commands newer than Redis 8.0 give the same replies and data as Valkey 9 and Redis 8.8."""

from __future__ import annotations

import pytest

from shoal.node.commands.conditions import string_digest
from tests.differential.executor import RealServer
from tests.differential.grammar import (
    FUTURE_MS,
    INTEGERS,
    KEYS,
    ODD_NUMBERS,
    TEXTS,
    Part,
    any_case,
    one_of,
    pick,
    several,
    words,
)
from tests.differential.twin import Twin, run_any
from tests.peers import REDIS88_SERVER, VALKEY9_SERVER, needs

pytestmark = [pytest.mark.peers, needs(REDIS88_SERVER, VALKEY9_SERVER)]

FEW_TEXTS = pick("x", "1", "", "01", b"\x00\xff\r\n")
"""A small pool, so that comparisons often match."""
SET_OPTION = one_of(
    words(any_case("IFEQ"), FEW_TEXTS),
    words(any_case("IFEQ"), FEW_TEXTS),
    any_case("GET", "KEEPTTL", "NX", "XX", "IFEQ"),
    words("PXAT", FUTURE_MS),
)
MSETEX_OPTION = one_of(
    any_case("NX", "XX", "KEEPTTL"), words("PXAT", FUTURE_MS), pick("GET", "EX", "PX 0", *ODD_NUMBERS)
)
VALKEY_COMMANDS: list[Part] = [
    words("MSETEX", 1, KEYS, FEW_TEXTS, several(MSETEX_OPTION, 2)),
    words("MSETEX", 2, KEYS, FEW_TEXTS, KEYS, FEW_TEXTS, several(MSETEX_OPTION, 2)),
    words("SET", KEYS, FEW_TEXTS),
    words("SET", KEYS, FEW_TEXTS, several(SET_OPTION)),
    words("DELIFEQ", KEYS, FEW_TEXTS),
    words("DELIFEQ", KEYS),
]
DIGESTS = pick(*map(string_digest, (b"x", b"1", b"")), string_digest(b"x").upper(), "z" * 16)
COMPARISON = one_of(words(any_case("IFEQ", "IFNE"), FEW_TEXTS), words(any_case("IFDEQ", "IFDNE"), DIGESTS))
EXPIRY = one_of(
    words("PXAT", FUTURE_MS), words(any_case("EX", "PX", "EXAT"), pick(0, -1, "x", (1 << 63) - 1))
)
SET_EXTRA = one_of(any_case("GET", "KEEPTTL"), EXPIRY)
"""Has no second condition: Redis accepts some after a comparison, but Shoal and Valkey refuse all."""
AMOUNTS = one_of(INTEGERS, pick("1.5", "-0.25", "1e17", "0.1"))
INCREX_OPTION = one_of(
    words(any_case("BYINT", "BYFLOAT"), AMOUNTS),
    words(any_case("LBOUND", "UBOUND"), AMOUNTS),
    any_case("SATURATE", "SATURATE", "SATURATE", "PERSIST", "ENX", "BYINT"),
    one_of(EXPIRY, words("PXAT", 1)),
)
REDIS_COMMANDS: list[Part] = [
    words("SET", KEYS, one_of(FEW_TEXTS, TEXTS)),
    words("SET", KEYS, FEW_TEXTS, COMPARISON),
    words(
        "SET",
        KEYS,
        FEW_TEXTS,
        several(one_of(SET_EXTRA, pick("NX", "XX")), 2),
        COMPARISON,
        several(SET_EXTRA, 2),
    ),
    words("DELEX", KEYS, several(one_of(COMPARISON, COMPARISON, words("NX", FEW_TEXTS), pick("IFEQ")), 2)),
    words(one_of(words("SET", KEYS, "x"), words("DELEX", KEYS)), pick("IFDEQ", "IFDNE"), pick("", "0" * 17)),
    words("DIGEST", KEYS),
    words("INCREX", KEYS, several(INCREX_OPTION, 2)),
    words("INCREX", KEYS, several(INCREX_OPTION, 4)),
    words("MSETEX", 2, KEYS, FEW_TEXTS, KEYS, FEW_TEXTS, several(one_of(MSETEX_OPTION, EXPIRY), 3)),
    words("MSETEX", pick(*ODD_NUMBERS, 0, 3), several(words(KEYS, FEW_TEXTS), 3, 1)),
]
OTHERS: list[Part] = [
    words("GET", KEYS),
    words("INCR", KEYS),
    words("APPEND", KEYS, TEXTS),
    words("RPUSH", KEYS, "element"),
    words("PEXPIRETIME", KEYS),
]


def test_newer_string_commands_match_valkey(valkey9: RealServer) -> None:
    run_any(Twin(valkey9), [*VALKEY_COMMANDS, *OTHERS])


def test_newer_string_commands_match_redis(redis88: RealServer) -> None:
    run_any(Twin(redis88), [*REDIS_COMMANDS, *OTHERS])

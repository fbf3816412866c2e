"""The grammar of string commands that are newer than Redis 8.0."""

from __future__ import annotations

from shoal.node.commands.conditions import string_digest
from tests.differential.grammar import (
    FUTURE_MS,
    INTEGERS,
    KEYS,
    ODD_NUMBERS,
    TEXTS,
    Part,
    any_case,
    concat,
    one_of,
    pick,
    several,
)

FEW_TEXTS = pick("x", "1", "", "01", b"\x00\xff\r\n")
"""A small pool, so that comparisons often match."""
SET_OPTION = one_of(
    concat(any_case("IFEQ"), FEW_TEXTS),
    concat(any_case("IFEQ"), FEW_TEXTS),
    any_case("GET", "KEEPTTL", "NX", "XX", "IFEQ"),
    concat("PXAT", FUTURE_MS),
)
MSETEX_OPTION = one_of(
    any_case("NX", "XX", "KEEPTTL"), concat("PXAT", FUTURE_MS), pick("GET", "EX", "PX 0", *ODD_NUMBERS)
)
MSETEX_COMMANDS: list[Part] = [
    concat("MSETEX", 1, KEYS, FEW_TEXTS, several(MSETEX_OPTION, 2)),
    concat("MSETEX", 2, KEYS, FEW_TEXTS, KEYS, FEW_TEXTS, several(MSETEX_OPTION, 2)),
]
VALKEY_COMMANDS: list[Part] = [
    *MSETEX_COMMANDS,
    concat("SET", KEYS, FEW_TEXTS),
    concat("SET", KEYS, FEW_TEXTS, several(SET_OPTION)),
    concat("DELIFEQ", KEYS, FEW_TEXTS),
    concat("DELIFEQ", KEYS),
]
DIGESTS = pick(*map(string_digest, (b"x", b"1", b"")), string_digest(b"x").upper(), "z" * 16)
COMPARISON = one_of(concat(any_case("IFEQ", "IFNE"), FEW_TEXTS), concat(any_case("IFDEQ", "IFDNE"), DIGESTS))
EXPIRY = one_of(
    concat("PXAT", FUTURE_MS), concat(any_case("EX", "PX", "EXAT"), pick(0, -1, "x", (1 << 63) - 1))
)
SET_EXTRA = one_of(any_case("GET", "KEEPTTL"), EXPIRY)
"""Has no second condition: Redis accepts some after a comparison, but Shoal and Valkey refuse all."""
AMOUNTS = one_of(INTEGERS, pick("1.5", "-0.25", "1e17", "0.1"))
INCREX_OPTION = one_of(
    concat(any_case("BYINT", "BYFLOAT"), AMOUNTS),
    concat(any_case("LBOUND", "UBOUND"), AMOUNTS),
    any_case("SATURATE", "SATURATE", "SATURATE", "PERSIST", "ENX", "BYINT"),
    one_of(EXPIRY, concat("PXAT", 1)),
)
REDIS_COMMANDS: list[Part] = [
    concat("SET", KEYS, one_of(FEW_TEXTS, TEXTS)),
    concat("SET", KEYS, FEW_TEXTS, COMPARISON),
    concat(
        "SET",
        KEYS,
        FEW_TEXTS,
        several(one_of(SET_EXTRA, pick("NX", "XX")), 2),
        COMPARISON,
        several(SET_EXTRA, 2),
    ),
    concat("DELEX", KEYS, several(one_of(COMPARISON, COMPARISON, concat("NX", FEW_TEXTS), pick("IFEQ")), 2)),
    concat(
        one_of(concat("SET", KEYS, "x"), concat("DELEX", KEYS)), pick("IFDEQ", "IFDNE"), pick("", "0" * 17)
    ),
    concat("DIGEST", KEYS),
    concat("INCREX", KEYS, several(INCREX_OPTION, 2)),
    concat("INCREX", KEYS, several(INCREX_OPTION, 4)),
    concat("MSETEX", 2, KEYS, FEW_TEXTS, KEYS, FEW_TEXTS, several(one_of(MSETEX_OPTION, EXPIRY), 3)),
    concat("MSETEX", pick(*ODD_NUMBERS, 0, 3), several(concat(KEYS, FEW_TEXTS), 3, 1)),
]

"""The grammar of XNACK, XCFGSET, XIDMPRECORD and idempotent XADD."""

from __future__ import annotations

from tests.differential.families import newer_streams as streams
from tests.differential.families.newer_streams import ANY_KEYS, KEYS, commands
from tests.differential.families.streams import CONSUMERS, GROUPS, IDS
from tests.differential.grammar import INTEGERS, Part, any_case, concat, integers, one_of, pick, several

ID = pick(*(f"1-{number}" for number in range(10)))
SOME_IDS = one_of(*(concat(any_case("IDS"), count, several(ID, count, count)) for count in (1, 3)))
MODE = any_case("SILENT", "FAIL", "FATAL")
OPTION = one_of(any_case("FORCE"), concat("RETRYCOUNT", integers(0, 5)))
WRONG = one_of(OPTION, concat("IDS", 1, IDS), concat(pick("IDS", "RETRYCOUNT"), several(INTEGERS, 1)))
IDLE = pick(0, 1_000_000, 1 << 62)
RELEASES: list[Part] = [
    concat("XNACK", KEYS, GROUPS, MODE, SOME_IDS),
    concat("XNACK", KEYS, GROUPS, MODE, several(OPTION, 1), SOME_IDS, OPTION),
    concat("XNACK", ANY_KEYS, GROUPS, pick("FAIL", "FAIL", "x"), several(WRONG, 3, 1)),
    concat("XCLAIM", KEYS, GROUPS, CONSUMERS, IDLE, ID, several(pick("JUSTID"), 1)),
    concat("XAUTOCLAIM", KEYS, GROUPS, CONSUMERS, IDLE, ID, "COUNT", 2),
    concat(streams.READ, "CLAIM", IDLE, "COUNT", 2, "STREAMS", KEYS, ">"),
    concat("XPENDING", KEYS, GROUPS, several(concat("IDLE", IDLE, "-", "+", 9, several(CONSUMERS, 1)), 1)),
    concat("XDELEX", KEYS, streams.POLICY, "IDS", 1, streams.ID),
]

FUTURE = 1 << 50
"""After an id with this time, automatic ids do not depend on the clock."""
NAME, MESSAGE = pick("p", "p", "p", "7", ""), pick(*range(6), "")
PRODUCER = one_of(concat(any_case("IDMP"), NAME, MESSAGE), concat(any_case("IDMPAUTO"), NAME))
PAIRS = several(concat(pick("f", "g"), pick("", 1)), 3, 1)
TRIM = several(one_of(concat("MAXLEN", pick("=", "~"), integers(0, 20)), pick("NOMKSTREAM", "DELREF")), 1)
LIMIT = concat(any_case("IDMP-DURATION", "IDMP-MAXSIZE"), several(pick(0, 3, 3, 10_001, 86_401, "x"), 1))
RECORDED = pick("x", "+", *(f"{FUTURE}-{number}" for number in range(8)))
PRODUCERS: list[Part] = [
    *[concat("XADD", KEYS, TRIM, PRODUCER, TRIM, "*", PAIRS)] * 4,
    concat("XADD", ANY_KEYS, "NOMKSTREAM", several(PRODUCER, 2), several(pick("*", "1-*", "x", "IDMP"), 3)),
    concat("XCFGSET", ANY_KEYS, several(LIMIT, 2)),
    concat("XIDMPRECORD", one_of(KEYS, ANY_KEYS), NAME, MESSAGE, RECORDED),
    concat("XINFO", "STREAM", KEYS),
    concat("COPY", KEYS, KEYS, "REPLACE"),
]
CONFIGURED = commands("XCFGSET a IDMP-MAXSIZE 3", "XCFGSET b IDMP-DURATION 500")

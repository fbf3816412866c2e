"""The grammar of stream commands that are newer than Redis 8.0."""

from __future__ import annotations

from tests.differential.families.streams import CONSUMERS, COUNT, GROUPS, IDS
from tests.differential.grammar import (
    INTEGERS,
    Command,
    Part,
    any_case,
    concat,
    integers,
    one_of,
    pick,
    several,
)

KEYS = pick("a", "a", "a", "b")
ANY_KEYS = pick("a", "none", "text")
ID = pick(*(f"1-{number}" for number in range(30)))
POLICY = several(any_case("KEEPREF", "DELREF", "ACKED", "ACKED"), 1)
SOME_IDS = one_of(*(concat(any_case("IDS"), count, several(ID, count, count)) for count in (1, 2, 5)))
WRONG_OPTIONS = several(one_of(POLICY, concat("IDS", 1, IDS), concat("IDS", INTEGERS), pick("IDS", 1)), 4, 1)
TRIM = one_of(concat("MAXLEN", integers(3, 20)), concat("MINID", ID))
ROUGH_TRIM = concat(
    one_of(concat("MAXLEN", "~", integers(0, 20)), concat("MINID", "~", ID)),
    several(concat("LIMIT", integers(0, 7)), 1),
)
READ = concat("XREADGROUP", "GROUP", GROUPS, CONSUMERS)
ADD = concat("XADD", KEYS, "1-*", "f", "v")

TRAFFIC: list[Part] = [
    *(ADD, ADD, ADD),
    concat(READ, "COUNT", integers(1, 6), several(pick("NOACK"), 1), "STREAMS", KEYS, ">"),
    concat(READ, "STREAMS", KEYS, ">"),
    concat("XACK", KEYS, GROUPS, several(ID, 12, 1)),
    concat("XGROUP", "SETID", KEYS, GROUPS, ID),
    concat("XGROUP", "DELCONSUMER", KEYS, GROUPS, CONSUMERS),
    concat("XINFO", "STREAM", KEYS, "FULL", "COUNT", 0),
]
DELETIONS: list[Part] = [
    concat("XDELEX", KEYS, POLICY, SOME_IDS),
    concat("XACKDEL", KEYS, GROUPS, POLICY, SOME_IDS),
    one_of(concat("XDELEX", ANY_KEYS, WRONG_OPTIONS), concat("XACKDEL", ANY_KEYS, GROUPS, WRONG_OPTIONS)),
    concat("XTRIM", KEYS, one_of(concat(TRIM, POLICY), concat(POLICY, TRIM, POLICY))),
    concat("XADD", KEYS, POLICY, several(TRIM, 1), POLICY, "1-*", "f", "v"),
]
ROUGH_TRIMS: list[Part] = [
    one_of(
        concat("XTRIM", KEYS, ROUGH_TRIM, POLICY), concat("XADD", KEYS, POLICY, ROUGH_TRIM, "1-*", "f", "v")
    )
]
CLAIM = concat(any_case("CLAIM"), pick(0, 0, 0, 1_000_000, 1_000_000, (1 << 63) - 1, -1, "x"))
CLAIMS: list[Part] = [
    concat(READ, COUNT, CLAIM, several(pick("NOACK"), 1), "STREAMS", KEYS, ">"),
    concat(READ, CLAIM, "COUNT", integers(1, 4), "STREAMS", "a", "b", ">", ">"),
    concat("XCLAIM", KEYS, GROUPS, CONSUMERS, 0, ID, "TIME", integers(1, 1 << 40), "FORCE"),
    concat("XREAD", CLAIM, "STREAMS", KEYS, 0),
]


def commands(*lines: str) -> list[Command]:
    return [tuple(line.encode().split()) for line in lines]


GROUPS_EXIST = commands(
    "SET text x",
    "XGROUP CREATE a g 0 MKSTREAM",
    "XGROUP CREATE a h 0",
    "XGROUP CREATE b g 0 MKSTREAM",
    *[f"XADD {key} 1-* f v" for key in "ab" * 8],
)
SOMETHING_DELETED = commands("XSETID a 1-7 MAXDELETEDID 0-1", "XSETID b 1-7 MAXDELETEDID 0-1")
"""After a trim that leaves gaps our greatest deleted id is at least 0-1, see `trim_by_policy`."""
CLAIMED_BEFORE = commands(
    *(f"XREADGROUP GROUP {group} bob COUNT 1 CLAIM 0 STREAMS {key} >" for key, group in ("ag", "ah", "bg"))
)
"""Shoal tracks the order of deliveries within one millisecond only after a group's first CLAIM."""

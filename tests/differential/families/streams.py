"""The grammar of stream commands, and their comparison with a real server."""

from __future__ import annotations

from tests.differential.executor import RealServer
from tests.differential.grammar import (
    INTEGERS,
    Command,
    Part,
    any_case,
    concat,
    formatted,
    integers,
    joined,
    one_of,
    pick,
    several,
)
from tests.differential.twin import Twin, run_any

NODE_ENTRIES = 3
LONG_AGO_MS = 1_000_000_000_000

KEYS = pick("a", "b", "{t}1")
GROUPS = pick("g", "h")
CONSUMERS = pick("alice", "bob", "carol")
LARGEST = (1 << 64) - 1
SMALL_IDS = joined(integers(0, 9), pick("-"), integers(0, 2))
EDGE_IDS = pick(
    0,
    3,
    7,
    "5-*",
    "300-0",
    "70000-1",
    f"5-{LARGEST}",
    f"{LARGEST}-{LARGEST}",
    f"{LARGEST}-*",
    f"{1 << 63}-1",
)
WRONG_IDS = pick("-", "+", "", "x", "1-", "-1", "1-2-3", "01-02", " 1-1", "+1-1", "1--5", f"{1 << 64}-0")
IDS = one_of(SMALL_IDS, SMALL_IDS, SMALL_IDS, SMALL_IDS, EDGE_IDS, WRONG_IDS)
ENDS = one_of(SMALL_IDS, pick("-", "+"), formatted("({}", SMALL_IDS), EDGE_IDS, WRONG_IDS)
TEXTS = pick("", "x", "0", "12", "-5", "127", "128", "-4097", "70000", 1 << 40, "012", "a" * 70, "b" * 5000)
FIELDS = one_of(
    concat("f", TEXTS), concat("f", TEXTS), concat("f", TEXTS, "g", TEXTS), concat(TEXTS, TEXTS), pick("f")
)
COUNT = several(concat(any_case("COUNT"), INTEGERS), 1)
OPERATOR = several(pick("=", "~"), 1)
TRIM = one_of(
    concat(any_case("MAXLEN"), OPERATOR, integers(0, 9)),
    concat(any_case("MINID"), OPERATOR, IDS),
    concat(any_case("MAXLEN", "MINID"), OPERATOR, INTEGERS, several(concat("LIMIT", INTEGERS), 1)),
)

ENTRIES: list[Part] = [
    concat("XADD", KEYS, SMALL_IDS, FIELDS),
    concat("XADD", KEYS, SMALL_IDS, FIELDS),
    concat("XADD", KEYS, formatted("{}-*", integers(0, 9)), FIELDS),
    concat("XADD", KEYS, several(any_case("NOMKSTREAM"), 1), several(TRIM, 1), IDS, FIELDS),
    concat("XADD", KEYS, several(TRIM, 2), IDS, FIELDS),
    concat("XDEL", KEYS, several(SMALL_IDS, 4, 1)),
    concat("XDEL", KEYS, IDS),
    concat("XTRIM", KEYS, TRIM),
    concat("XTRIM", KEYS, several(one_of(TRIM, any_case("MAXLEN", "NOMKSTREAM", "LIMIT")), 2, 1)),
    concat("XSETID", KEYS, IDS),
    concat(
        "XSETID",
        KEYS,
        IDS,
        several(one_of(concat("ENTRIESADDED", INTEGERS), concat("MAXDELETEDID", IDS)), 2),
    ),
]
READS: list[Part] = [
    concat("XLEN", KEYS),
    concat(any_case("XRANGE", "XREVRANGE"), KEYS, ENDS, ENDS, COUNT),
    concat("XRANGE", KEYS, "-", "+"),
    concat("XREVRANGE", KEYS, "+", "-"),
    concat("XREAD", COUNT, "STREAMS", KEYS, IDS),
    concat("XREAD", "STREAMS", KEYS, KEYS, IDS, pick("$", "0", ">")),
    concat("XREAD", several(any_case("NOACK", "COUNT", "STREAMS", "BOGUS"), 3, 2)),
    concat("XINFO", "STREAM", KEYS),
    concat("XINFO", "STREAM", KEYS, any_case("FULL"), COUNT),
    concat("TYPE", KEYS),
    concat("OBJECT", "ENCODING", KEYS),
    concat("SET", KEYS, "text"),
    concat("COPY", KEYS, KEYS, "REPLACE"),
    concat("RENAME", KEYS, KEYS),
    concat("DEL", KEYS),
]
CLAIM_OPTIONS = several(
    one_of(
        any_case("FORCE", "JUSTID"),
        concat("IDLE", integers(-5, 5)),
        concat("TIME", one_of(INTEGERS, pick(LONG_AGO_MS))),
        concat("RETRYCOUNT", integers(-2, 9)),
        concat("LASTID", IDS),
        any_case("BOGUS", "TIME"),
    ),
    3,
)
SETID_OPTIONS = several(concat("ENTRIESREAD", INTEGERS), 1)
PENDING_RANGE = concat(several(concat("IDLE", pick(0, -1, 1 << 40, "x")), 1), ENDS, ENDS, INTEGERS)
AUTOCLAIM_OPTIONS = several(one_of(COUNT, any_case("JUSTID", "COUNT")), 2)
MIN_IDLE = pick(0, 0, 0, -1, 1 << 40, "x")
READ_FOR_GROUP = concat(
    pick("XREADGROUP"),
    pick("GROUP"),
    GROUPS,
    CONSUMERS,
    COUNT,
    several(any_case("NOACK"), 1),
    pick("STREAMS"),
)
GROUP_COMMANDS: list[Part] = [
    concat("XADD", KEYS, SMALL_IDS, FIELDS),
    concat("XADD", KEYS, SMALL_IDS, FIELDS),
    concat("XADD", KEYS, formatted("{}-*", integers(0, 9)), FIELDS),
    concat("XDEL", KEYS, several(SMALL_IDS, 4, 1)),
    concat("XTRIM", KEYS, TRIM),
    concat("XSETID", KEYS, IDS),
    concat("XGROUP", "CREATE", KEYS, GROUPS, one_of(IDS, pick("$")), any_case("MKSTREAM")),
    concat("XGROUP", "CREATE", KEYS, GROUPS, "0", "MKSTREAM", "ENTRIESREAD", INTEGERS),
    concat("XGROUP", "SETID", KEYS, GROUPS, one_of(IDS, pick("$")), SETID_OPTIONS),
    concat("XGROUP", pick("CREATECONSUMER", "DELCONSUMER"), KEYS, GROUPS, CONSUMERS),
    concat("XGROUP", pick("DESTROY", "CREATE"), KEYS, GROUPS),
    concat(READ_FOR_GROUP, KEYS, ">"),
    concat(READ_FOR_GROUP, KEYS, ">"),
    concat(READ_FOR_GROUP, KEYS, KEYS, ">", one_of(IDS, pick("$", ">"))),
    concat("XACK", KEYS, GROUPS, several(SMALL_IDS, 4, 1)),
    concat("XACK", KEYS, GROUPS, IDS),
    concat("XPENDING", KEYS, GROUPS, several(PENDING_RANGE, 1)),
    concat("XPENDING", KEYS, GROUPS, "-", "+", "10", several(CONSUMERS, 2)),
    concat("XCLAIM", KEYS, GROUPS, CONSUMERS, MIN_IDLE, several(SMALL_IDS, 3, 1), CLAIM_OPTIONS),
    concat("XAUTOCLAIM", KEYS, GROUPS, CONSUMERS, MIN_IDLE, ENDS, AUTOCLAIM_OPTIONS),
    concat("XINFO", pick("GROUPS", "STREAM"), KEYS),
    concat("XINFO", "CONSUMERS", KEYS, GROUPS),
    concat("XINFO", "STREAM", KEYS, "FULL", COUNT),
    concat("COPY", KEYS, KEYS, "REPLACE"),
    concat("DEL", KEYS),
]
PROBES: list[Command] = [(b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0") for key in (b"a", b"b", b"{t}1")]


def compare_streams(real: RealServer, commands: list[Part], first: list[Command]) -> None:
    real.run("CONFIG", "SET", "stream-node-max-entries", NODE_ENTRIES)
    try:
        run_any(Twin(real, PROBES, stream_node_max_entries=NODE_ENTRIES), commands, first)
    finally:
        real.run("CONFIG", "SET", "stream-node-max-entries", 100)

"""SORT gives the same replies and data as Valkey 8.1, for every kind of weight.

Redis 8.8 refuses weights that are empty, begin with a space or have a zero byte.
"""

from __future__ import annotations

from tests.differential.executor import RealServer
from tests.differential.grammar import (
    INTEGERS,
    Part,
    any_case,
    concat,
    formatted,
    integers,
    one_of,
    pick,
    several,
)
from tests.differential.twin import Twin, run_any
from tests.peers import VALKEY8_SERVER, needs

pytestmark = needs(VALKEY8_SERVER)

SOURCES = pick("list", "set", "zset")
NUMBERS = pick("1", "2", "10", "-3", "0.5", "1e3", "007")
ODD_NUMBERS = pick("", "x", "inf", "-inf", "nan", "0x1f", " 4", "4 ", "0e0", "1.", ".5")
LARGE_INTEGERS = pick("-0", "0", "9007199254740992", "9007199254740993", "-9007199254740993", "1" * 30)
"""Some of these are equal as doubles, and then sort by their bytes."""
ELEMENTS = one_of(NUMBERS, NUMBERS, pick("a", "B", "b", ""))
PATTERNS = pick(
    "#", "w_*", "w_*", "h_*->f", "h_*->g", "h_*->", "*_tail", "nostar", "nostar->f", "*", "w_*->*", "##"
)
WEIGHTED = one_of(NUMBERS, ELEMENTS, ODD_NUMBERS)
LIMIT = concat(any_case("LIMIT"), integers(-2, 6), integers(-2, 6))
BY = concat(any_case("BY"), PATTERNS)
GET = concat(any_case("GET"), PATTERNS)
ORDER = any_case("ASC", "DESC")
ALPHA = any_case("ALPHA")
STORE = concat(any_case("STORE"), pick("stored", "list", "set", "text"))
WRONG = one_of(pick("LIMIT", "GET", "STORE", "NOSUCH"), concat("LIMIT", INTEGERS, INTEGERS))

SORTS: list[Part] = [
    concat("SORT", SOURCES, several(one_of(LIMIT, ORDER, GET), 3)),
    concat("SORT", SOURCES, ALPHA, several(one_of(LIMIT, ORDER, GET), 3)),
    concat("SORT", SOURCES, "BY", pick("w_*", "h_*->f"), several(one_of(LIMIT, ORDER, GET), 3)),
    concat("SORT", SOURCES, ALPHA, several(ORDER, 1), several(GET, 2), STORE),
    concat("SORT", pick("list", "zset"), "BY", "nostar", several(one_of(LIMIT, ORDER, GET), 3)),
    concat("SORT", SOURCES, "BY", "nostar", several(one_of(LIMIT, ORDER, ALPHA), 3), STORE),
    concat("SORT_RO", SOURCES, several(one_of(LIMIT, ORDER, GET, ALPHA, STORE), 3)),
    concat("SORT", SOURCES, "BY"),
    # Other families put any elements into these keys, and compare with Redis.
    concat("SORT", pick("none", "text"), ALPHA, several(WRONG, 2)),
    concat("SORT", SOURCES, several(WRONG, 2)),
]
COMMANDS: list[Part] = [
    concat("RPUSH", "list", several(ELEMENTS, 6, 1)),
    concat("RPUSH", "list", several(NUMBERS, 6, 1)),
    concat("RPUSH", "list", several(one_of(integers(-12, 12), LARGE_INTEGERS), 6, 1)),
    concat("SADD", "set", several(NUMBERS, 6, 1)),
    concat("ZADD", "zset", integers(0, 3), ELEMENTS),
    concat("ZADD", "zset", integers(0, 3), NUMBERS),
    concat("SET", formatted("w_{}", ELEMENTS), WEIGHTED),
    concat("HSET", formatted("h_{}", ELEMENTS), pick("f", "g"), WEIGHTED),
    concat("SET", "text", "x"),
    concat("DEL", pick("list", "set", "zset")),
    concat("SORT", one_of(SOURCES, pick("none", "text")), several(WRONG, 2)),
    *SORTS,
    *SORTS,
]


def test_sort_matches_valkey(valkey8: RealServer) -> None:
    run_any(Twin(valkey8), COMMANDS)

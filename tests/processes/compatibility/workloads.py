"""Batches of generated commands for a real primary. Each server runs those that it knows."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from tests.differential.families import field_expiry, newer_streams, stream_retries
from tests.differential.families.all_types import FAMILIES
from tests.differential.families.arrays import NEAR, array_commands
from tests.differential.families.newer_streams import commands
from tests.differential.families.newer_strings import REDIS_COMMANDS, VALKEY_COMMANDS
from tests.differential.grammar import (
    KEYS,
    Command,
    Part,
    concat,
    floats,
    integers,
    one_of,
    pick,
    read_commands,
    several,
)
from tests.differential.twin import BATCH_BYTES

IN_SCRIPT = concat("EVAL", "redis.pcall('INCR', 'calls') return redis.call(unpack(ARGV))", 0)
LIBRARY = "#!lua name=all\nredis.register_function('run', function(_, a) return redis.call(unpack(a)) end)"
ANY_COMMAND = one_of(*FAMILIES[1:])
SCRIPTS = [
    concat(IN_SCRIPT, ANY_COMMAND),
    concat("FCALL", "run", 0, ANY_COMMAND),
    concat("FUNCTION", one_of(concat("LOAD", "REPLACE", LIBRARY), concat("DELETE", "all"))),
]
SIDE = pick("LEFT", "RIGHT")
WRITES_WITH_ANOTHER_FORM = [
    concat(pick("RPUSH", "SADD"), KEYS, several(integers(0, 99), 9, 1)),
    concat("ZADD", KEYS, floats(-1, 1), integers(0, 9)),
    concat("SPOP", KEYS, several(integers(1, 5), 1)),
    concat(pick("BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX", "BRPOPLPUSH"), KEYS, KEYS, 0),
    concat("BLMOVE", KEYS, KEYS, SIDE, SIDE, 0),
    concat("BLMPOP", 0, 1, KEYS, SIDE, "COUNT", 2),
    concat("BZMPOP", 0, 1, KEYS, "MIN", "COUNT", 2),
    concat("XADD", "stream", "MAXLEN", "~", 3, "*", "f", "v"),
    concat(pick("PUBLISH", "SPUBLISH"), "channel", "message"),
]
VERTEX = concat(integers(10, 19), integers(34, 42))
POLYGON = one_of(*(concat("BYPOLYGON", count, several(VERTEX, count, count)) for count in (3, 5)))
STORE_OPTION = one_of(pick("STOREDIST", "DESC"), concat("COUNT", 2, several(pick("ANY"), 1)))
POLYGONS = [
    concat("GEOADD", "places", floats(10, 19), floats(34, 42), integers(0, 99)),
    concat("GEOSEARCHSTORE", integers(0, 19), "places", POLYGON, several(STORE_OPTION, 2)),
]
VALKEY_HSETEX = concat(
    "HSETEX", field_expiry.KEY, pick("NX", "XX"), several(field_expiry.EXPIRY_OPTION, 1), field_expiry.PAIRS
)
ELEMENT = integers(0, 9)
ATTRIBUTES = pick('{"a":1}', "")
VECTOR_OPTION = one_of(pick("NOQUANT", "BIN"), concat("SETATTR", ATTRIBUTES), concat("EF", 50))
VECTOR_SETS = [
    concat("VADD", KEYS, "VALUES", 2, integers(1, 9), integers(-9, 9), ELEMENT, several(VECTOR_OPTION, 2)),
    one_of(concat("VREM", KEYS, ELEMENT), concat("VSETATTR", KEYS, ELEMENT, ATTRIBUTES)),
]
STREAMS = [
    *newer_streams.TRAFFIC,
    *newer_streams.DELETIONS,
    *newer_streams.ROUGH_TRIMS,
    *newer_streams.CLAIMS,
]
GROUPS = [*newer_streams.GROUPS_EXIST, *newer_streams.SOMETHING_DELETED]

WORKLOADS: list[tuple[list[Command], list[Part]]] = [
    ([], FAMILIES),
    ([], SCRIPTS),
    *(([], [family]) for family in reversed(FAMILIES[1:])),
    ([], [concat(IN_SCRIPT, part) for part in WRITES_WITH_ANOTHER_FORM]),
    ([], [*REDIS_COMMANDS, *VALKEY_COMMANDS]),
    ([], [*field_expiry.FIELD_EXPIRY, VALKEY_HSETEX]),
    ([], array_commands(NEAR)),
    ([], POLYGONS),
    (GROUPS, STREAMS),
    (GROUPS, [*newer_streams.TRAFFIC, *stream_retries.RELEASES]),
    (commands("XADD a 1 f v", "XCFGSET a IDMP-DURATION 9000"), stream_retries.PRODUCERS),
    ([], VECTOR_SETS),
]
"""The first commands and the grammar of each batch. Those that can flush other databases come early."""
VECTOR_DATABASE = len(WORKLOADS) - 1


def batches(seed: int) -> Iterator[list[Command]]:
    """Yield a batch of each workload, in a database of its own."""
    rng = Random(seed)
    for database, (first, grammar) in enumerate(WORKLOADS):
        generated = read_commands(grammar, rng.randbytes(BATCH_BYTES))
        yield [*commands(f"SELECT {database}"), *first, *generated]

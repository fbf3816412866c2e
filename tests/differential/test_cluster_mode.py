"""Commands give the same replies in cluster mode, on a node that serves every slot."""

from __future__ import annotations

import re
from collections.abc import Iterator
from random import Random

import pytest

from shoal.cluster.effects import TopologyChanged
from shoal.cluster.events import Tick
from shoal.cluster.settings import ClusterSettings
from shoal.node.server.cluster_wiring import join_cluster
from tests.differential import plain_mode
from tests.differential.executor import real_redis
from tests.differential.families.all_types import FAMILIES
from tests.differential.families.sorting import ELEMENTS, LIMIT, NUMBERS, ORDER
from tests.differential.grammar import (
    ODD_NUMBERS,
    Part,
    as_bytes,
    concat,
    formatted,
    integers,
    one_of,
    pick,
    several,
)
from tests.differential.twin import Ours, Twin, now_ms, run_any
from tests.peers import REDIS88_SERVER, needs
from tests.ports import free_port
from tests.processes.nodes import wait_until

pytestmark = [needs(REDIS88_SERVER), plain_mode.differs("there is no cluster mode")]

ALL_SLOTS = b"CLUSTER ADDSLOTSRANGE 0 16383\r\n"
PATTERNS = pick(
    "#", "{a}w*", "{a}w*", "{a}h*->f", "w{a}*", "{b}w*", "w*", "*{a}", "{a*}", "{}{a}*", "{a", "a", "b",
    "{a}", "?{a}*", "[{a}*", "\\{a}*", "{a}?*", "}{a}*", "{{a}}*", "",
)  # fmt: skip
SOURCES = pick("{a}list", "{a}zset")
OPTIONS = several(one_of(LIMIT, ORDER, concat("GET", PATTERNS), concat("BY", PATTERNS)), 3)
SORTS: list[Part] = [
    concat("RPUSH", "{a}list", several(NUMBERS, 4, 1)),
    concat("ZADD", "{a}zset", integers(0, 3), NUMBERS),
    concat("SET", formatted("{a}w{}", ELEMENTS), NUMBERS),
    concat("HSET", formatted("{a}h{}", ELEMENTS), "f", NUMBERS),
    concat(pick("SORT", "SORT_RO"), SOURCES, OPTIONS),
    concat(pick("SORT", "SORT_RO"), SOURCES, OPTIONS),
    concat("SORT", SOURCES, OPTIONS, "STORE", pick("{a}stored", "{b}stored")),
]


def without_odd_numbers(part: Part) -> Part:
    """Redis routes by the digits at the start of a malformed `numkeys`, so it may give another error."""
    odd = {arg for arg in map(as_bytes, ODD_NUMBERS) if re.match(rb"[ +]?\d|-\d{19}", arg)}
    return lambda digits: tuple(b"x" if arg in odd else arg for arg in part(digits))


def serving_every_slot() -> Ours:
    ours = Ours(cluster_enabled=True)
    cluster = join_cluster(ours.server, ClusterSettings(), Random(7), None, now_ms())
    cluster.data_loaded()
    assert ours.ask(ALL_SLOTS) == b"+OK\r\n"

    def is_up() -> bool:
        cluster.step(Tick())
        for effect in ours.server.take_effects():
            if isinstance(effect, TopologyChanged):
                cluster.apply(effect)
        return ours.ask(b"GET a\r\n") == b"$-1\r\n"

    wait_until(is_up, "Shoal serves its slots")
    return ours


@pytest.fixture(scope="module")
def twin() -> Iterator[Twin]:
    options = ("--cluster-enabled", "yes", "--bind", "127.0.0.1", "--cluster-port", str(free_port()))
    with real_redis(
        REDIS88_SERVER, "--enable-debug-command", "yes", *options, "--port", str(free_port())
    ) as real:
        twin = Twin(real)
        twin.theirs.ask(ALL_SLOTS)
        twin.ours = serving_every_slot()
        wait_until(lambda: twin.theirs.ask(b"GET a\r\n") == b"$-1\r\n", "Redis serves its slots")
        yield twin


def test_sort_takes_patterns_whose_hash_tag_names_the_slot_of_its_key(twin: Twin) -> None:
    run_any(twin, SORTS)


def test_commands_of_all_types_match_redis(twin: Twin) -> None:
    run_any(twin, [without_odd_numbers(family) for family in FAMILIES])


@pytest.mark.parametrize(
    "body",
    [
        "return {redis.call('get', 'a'), redis.call('get', 'b')}",
        "#!lua\nreturn {redis.call('get', 'a'), redis.call('get', 'b')}",
        "#!lua flags=allow-cross-slot-keys\nreturn redis.call('get', 'b')",
        "return redis.call('sort', 'a', 'by', '{a}*', 'get', '#')",
        "return redis.call('select', 1)",
    ],
)
def test_scripts_cross_slots_as_in_redis(twin: Twin, body: str) -> None:
    twin.check([(b"EVAL", body.encode(), b"1", b"a")])

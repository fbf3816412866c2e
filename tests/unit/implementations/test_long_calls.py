"""Compiled code must return to the interpreter now and then, or the heartbeat thread cannot run."""

import sys

import pytest

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.structures.long_calls import BATCH_SIZE
from shoal.node.dataset.types.sets import SetValue
from shoal.node.implementation import IS_COMPILED
from tests.unit.implementations.handler_calls import run
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


def database_of(keys):
    database = Keyspace(1).databases[0]
    database.set_strings(keys, keys)
    return database


def python_calls_in_scan(build, size: int) -> int:
    table, events = build([b"{tag}%d" % number for number in range(size)]), []
    sys.setprofile(lambda frame, event, argument: events.append(event))
    try:
        cursor, found = table.scan(0, sys.maxsize)
    finally:
        sys.setprofile(None)
    assert (cursor, len(found), len(set(found))) == (0, size, size)
    return events.count("call")


@pytest.mark.parametrize("build", [SetValue.of, database_of])
def test_a_scan_with_a_huge_count_runs_in_batches(build):
    assert python_calls_in_scan(build, 3 * BATCH_SIZE) >= python_calls_in_scan(build, 1000) + 2


def test_a_large_reply_of_short_arrays_is_left_to_python():
    from shoal.node.resp.native.replies import encode_common

    assert encode_common([[b"x" * 1000] * 200] * 200, 2) is None


SIZE = 3 * BATCH_SIZE
NAMES = [b"name:%d" % number for number in range(SIZE)]


@pytest.fixture(scope="module")
def client():
    client = World().client()
    client("MSET", *(word for name in NAMES for word in (name, "v")))
    client("SADD", "set", *NAMES)
    cell = int(client("GEOADD", "geo", 10, 50, NAMES[0]) and client("ZSCORE", "geo", NAMES[0]))
    client("ZADD", "geo", *(word for at, name in enumerate(NAMES) for word in (cell + at, name)))
    return client


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "KEYS name:*",
        f"SCAN 0 COUNT {2 * SIZE} TYPE string",
        "SINTER set set",
        "GEORADIUS geo 10 50 9 km",
        "GEOSEARCH geo FROMLONLAT 10 50 BYBOX 9 9 km DESC",
    ],
)
def test_a_long_reply_stays_compiled(client, line):
    (reply,), in_python = run(client, line)
    names = reply[1] if line.startswith("SCAN") else reply
    assert (sorted(map(str.encode, names)) == sorted(NAMES), in_python) == (True, [])


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "KEYS none:*",
        "SINTERCARD 2 set set",
        "ZUNIONSTORE found 2 geo geo",
        "ZINTERSTORE found 2 geo geo",
        "ZDIFFSTORE found 2 geo geo",
        "MULTI; ZUNIONSTORE found 1 none; ZINTERSTORE found 1 none; EXEC",
        "GEOSEARCH geo FROMLONLAT 10 50 BYRADIUS 9 km COUNT 1",
        "GEOSEARCHSTORE found geo FROMLONLAT 10 50 BYRADIUS 9 km",
    ],
)
def test_a_long_compiled_command_lets_threads_run(client, line):
    assert chances_for_threads(client, line) >= 2


@pytest.mark.parametrize(("step_us", "chances"), [(1, 0), (600, 5)])
def test_a_compiled_transaction_lets_threads_run_after_each_millisecond(step_us, chances):
    world = World()
    client = world.client()
    run(client, "MULTI" + "; INCR a" * 10)
    world.timer.step_us = step_us
    assert chances_for_threads(client, "EXEC") == chances


def chances_for_threads(client, line: str) -> int:
    calls = []
    sys.setprofile(lambda frame, event, argument: calls.append((event, frame.f_code.co_name)))
    try:
        _, in_python = run(client, line)
    finally:
        sys.setprofile(None)
    assert in_python == []
    return calls.count(("call", "let_threads_run"))


@pytest.mark.parametrize(("name_bytes", "in_python"), [(100, []), (1000, ["XPENDING"])])
def test_a_long_list_of_pending_entries_stays_compiled_unless_it_repeats_a_long_name(name_bytes, in_python):
    client, name, ids = World().client(), "c" * name_bytes, [f"1-{number}" for number in range(3000)]
    client("XGROUP", "CREATE", "x", "g", 0, "MKSTREAM")
    for each in ids:
        client("XADD", "x", each, "f", "v")
    client("XREADGROUP", "GROUP", "g", name, "STREAMS", "x", ">")
    assert run(client, "XPENDING x g - + 9999") == ([[[each, name, 0, 1] for each in ids]], in_python)

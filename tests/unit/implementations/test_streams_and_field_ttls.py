"""Which commands on consumer groups and on hashes with TTLs need Python."""

from __future__ import annotations

import pytest

from shoal.node.implementation import IS_COMPILED
from tests.unit.implementations.handler_calls import run
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


@pytest.fixture
def client():
    client = World().client()
    for key in "xy":
        run(client, f"XGROUP CREATE {key} g 0 MKSTREAM")
    client("XGROUP", "CREATECONSUMER", "x", "g", "bob")
    return client


def test_the_life_of_an_entry_needs_no_python_handler(client):
    one, two = ["1-0", ["f", "7"]], ["1-1", ["g", "v"]]
    expected = {
        "XADD x 1-* f 7; XADD x MAXLEN ~ 9 1-* g v; XADD new 1-1 f v": ["1-0", "1-1", "1-1"],
        "XREADGROUP GROUP g ann STREAMS y x > >": [[["x", [one, two]]]],
        "XREADGROUP GROUP g ann COUNT 1 STREAMS x 0": [[["x", [one]]]],
        "XCLAIM x g bob 0 1-1; XPENDING x g - + 9 bob": [[two], [["1-1", "bob", 0, 2]]],
        "XDEL x 1-0; XAUTOCLAIM x g ann 0 0": [1, ["0-0", [two], ["1-0"]]],
        "XACKDEL x g ACKED IDS 1 1-1; XTRIM new MAXLEN 0": [[1], 1],
    }
    assert {lines: run(client, lines) for lines in expected} == {
        lines: (replies, []) for lines, replies in expected.items()
    }


@pytest.mark.parametrize("line", ["XINFO STREAM x", "XINFO GROUPS x", "XINFO CONSUMERS x g", "XPENDING x g"])
def test_monitoring_needs_no_python_handler(client, line):
    assert run(client, line)[1] == []
    run(client, "XADD x 1-1 f v; XADD x 1-2 f w; XREADGROUP GROUP g ann COUNT 1 STREAMS x >")
    assert run(client, line)[1] == []


@pytest.mark.parametrize(("count", "name_bytes"), [(600, 3), (3, 100_000)])
def test_a_long_list_of_consumers_is_left_to_python(client, count, name_bytes):
    for number in range(count):
        client("XGROUP", "CREATECONSUMER", "x", "g", str(number).zfill(name_bytes))
    assert run(client, "XINFO CONSUMERS x g; XPENDING x g")[1] == ["XINFO|CONSUMERS", "XPENDING"]


@pytest.mark.parametrize(
    "command", ["XREADGROUP GROUP g ann STREAMS x 0", "XAUTOCLAIM x g bob 0 0", "XCLAIM x g bob 0 1-1 1-2"]
)
def test_a_reply_that_is_left_to_python_for_its_size_counts_one_delivery(client, command):
    for entry_id in ("1-1", "1-2"):
        client("XADD", "x", entry_id, "f", "v" * 200_000)
    for line in ("XREADGROUP GROUP g ann STREAMS x >", command):
        assert run(client, line)[1] == line.split()[:1]
    assert [deliveries for *_, deliveries in client("XPENDING", "x", "g", "-", "+", 9)] == [2, 2]


def test_a_hash_with_ttls_needs_no_python_handler_and_no_update_of_its_index(client, monkeypatch):
    assert run(client, "HSETEX h EX 10 FIELDS 2 a 1 b 2") == ([1], [])
    monkeypatch.setattr(client.server.keyspace.databases[0].expiring_hashes, "put", None)
    lines = """HEXPIRE h 20 GT FIELDS 2 a c; HGETEX h EX 30 FIELDS 1 b; HSETNX h c 3; HINCRBY h a 1;
        HTTL h FIELDS 3 a b c; HPERSIST h FIELDS 1 a; HGETDEL h FIELDS 1 c; HKEYS h; HVALS h"""
    assert run(client, lines) == (
        [[1, -2], ["2"], 1, 2, [20, 30, -1], [1], ["3"], ["a", "b"], ["2", "2"]],
        [],
    )

"""Blocking and waking stay in compiled code, and Python can serve a client that compiled code has blocked."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from shoal.node.implementation import IS_COMPILED
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.implementations.handler_calls import NO_KEY, encoded, run, user_of
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")

ENTRY = [["k", [["2-1", ["f", "v"]]]]]
WAITS = [
    ("BLPOP other k 0", "RPUSH k a b", ["k", "a"], "LPOP k"),
    ("BRPOP k k 0.5", "RPUSH k a b", ["k", "b"], "RPOP k"),
    ("BLMPOP 0 2 other k RIGHT COUNT 3", "RPUSH k a b", ["k", ["b", "a"]], "RPOP k 2"),
    ("BLMOVE k other LEFT RIGHT 5", "RPUSH k a b", "a", "LMOVE k other LEFT RIGHT"),
    ("BRPOPLPUSH k other 0", "RPUSH k a b", "b", "RPOPLPUSH k other"),
    ("BZPOPMIN k 1", "ZADD k 1 a 2 b", ["k", "a", "1"], "ZPOPMIN k"),
    ("BZPOPMAX other k 0", "ZADD k 1 a 2 b", ["k", "b", "2"], "ZPOPMAX k"),
    ("BZMPOP 0 1 k MIN", "ZADD k 1 a 2 b", ["k", [["a", "1"]]], "ZPOPMIN k 1"),
    ("XREAD BLOCK 0 STREAMS k $", "XADD k 2-1 f v", ENTRY, "XADD k 2-1 f v"),
]


@contextmanager
def python_calls() -> Iterator[set[str]]:
    """The names of the files in which Python functions run."""
    files, previous = set(), sys.getprofile()
    sys.setprofile(lambda frame, event, _: event == "call" and files.add(frame.f_code.co_filename))
    try:
        yield files
    finally:
        sys.setprofile(previous)


@pytest.mark.parametrize(("wait", "write", "reply", "propagated"), WAITS)
@pytest.mark.parametrize("setup", ["PING", "CLIENT TRACKING ON BCAST PREFIX none"])
def test_either_language_serves_a_client_that_compiled_code_has_blocked(
    setup, wait, write, reply, propagated
):
    world = World()
    world.server.aof.record(AofMode.ON, recording=True)
    waiting = world.client()
    waiting(*setup.split())
    assert run(waiting, wait) == ([], [])
    assert (wait.split()[0] in run(world.client(), write)[1]) == (setup != "PING")
    assert waiting.received() == [reply]
    assert world.server.aof.take().endswith(encoded(propagated))
    assert waiting.session.last_entry.calls == 1
    assert not (world.server.blocked_on_keys.keys or waiting.session.db.watchers or len(world.server.blocked))


@pytest.mark.slow
@pytest.mark.parametrize("rules", ["+@all ~*", "+@all ~k ~other"])
@pytest.mark.parametrize(("wait", "write"), [each[:2] for each in WAITS])
def test_no_python_code_blocks_or_wakes(wait, write, rules):
    world = World()
    waiting, writing = user_of(world, rules), world.client()
    with python_calls() as files:
        waiting.send(encoded(wait))
        writing.send(encoded(write))
    assert len(waiting.received()) == 1
    assert files
    assert [file for file in files if "/clients/block" in file or file.endswith("runner.py")] == []


def test_consumers_that_get_nothing_keep_their_places():
    world = World()
    client, consumers = world.client(), [world.client() for _ in range(3)]
    client("XGROUP", "CREATE", "k", "g", "$", "MKSTREAM")
    for number, consumer in enumerate(consumers):
        client("XGROUP", "CREATECONSUMER", "k", "g", number)
        assert run(consumer, f"XREADGROUP GROUP g {number} BLOCK 0 STREAMS k >") == ([], [])
    assert "XREADGROUP" not in run(client, "XADD k 2-1 f v")[1]
    assert [consumer.received() for consumer in consumers] == [[ENTRY], [], []]
    client("XADD", "k", "3-1", "f", "v")
    assert [len(consumer.received()) for consumer in consumers] == [0, 1, 0]
    client("DEL", "k")
    assert consumers[2].received()[0].startswith("NOGROUP")


def test_each_client_gets_its_reply_in_its_own_protocol():
    world = World()
    client, waiting = world.client(), world.client()
    client("HELLO", 3)
    waiting.send(encoded("BZPOPMIN k 0"))
    assert run(client, "ZADD k 1.5 a 2.5 b; ZSCORE k b") == ([2, 2.5], [])
    assert waiting.received() == [["k", "a", "1.5"]]


def test_a_client_that_has_lost_access_to_the_destination_is_not_served():
    world = World()
    waiting, other, admin = user_of(world, "+@all ~a ~b"), user_of(world, "+@all"), world.client()
    waiting.send(encoded("BLMOVE a b LEFT LEFT 0"))
    admin("ACL", "SETUSER", "ann", "resetkeys", "~a")
    assert run(other, "RPUSH a x; LLEN a") == ([1, 1], [])
    assert waiting.received() == [NO_KEY]


def test_a_client_in_another_database_is_served_from_that_one():
    world = World()
    client, waiting = world.client(), world.client()
    waiting("SELECT", 1)
    waiting.send(encoded("BLPOP k 0"))
    assert run(client, "RPUSH k a b; COPY k k DB 1; LLEN k")[0] == [2, 1, 2]
    assert waiting.received() == [["k", "a"]]


def test_a_client_that_a_gate_leaves_to_python_is_served_there():
    world = World()
    client, waiting = world.client(), world.client()
    run(waiting, "CLIENT NO-TOUCH ON; BLMOVE k other LEFT LEFT 0")
    with python_calls() as files:
        client("RPUSH", "k", "a")
    assert waiting.received() == ["a"]
    assert any(file.endswith("runner.py") for file in files)


def test_the_waking_client_goes_on_with_its_own_permissions():
    world = World()
    client, waiting = user_of(world, "+@all ~k"), world.client()
    waiting.send(encoded("BLPOP k 0"))
    assert run(client, "RPUSH k a; GET secret") == ([1, NO_KEY], [])


def test_the_waking_client_gets_its_reply_first():
    world = World()
    client, waiting = world.client(), world.client()
    waiting.send(encoded("BLPOP k 0"))
    world.server.receive(client.session, encoded("RPUSH k a"))
    assert world.server.outgoing == [client.session, waiting.session]

"""A key-by-key migration leaves to Python only the commands that it may redirect or hold."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.restore_keys_payload import MovingKey, pack
from tests.cluster.stage import B
from tests.unit.implementations.handler_calls import NO_KEY, user_of
from tests.unit.server.cluster.member import Counted
from tests.unit.server.migration_source import Source, send

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")

SLOT = key_slot(b"b")
ASK = f"ASK {SLOT} 10.0.0.2:7000"


class Node(Counted, Source):
    """A primary with the keys {b}1, {b}2 and {b}3."""

    def __init__(self) -> None:
        super().__init__()
        self.run("MSET {b}1 1 {b}2 2 {b}3 3")

    def set_slot(self, slot: int, action: str) -> None:
        assert self.run(f"CLUSTER SETSLOT {slot} {action} {B}") == ["OK"]
        self.topology_changes()

    def count(self, commands: str) -> tuple[list[object], int]:
        """Return the replies to a pipeline, and how many of its commands Python has dispatched."""
        self.python_calls = 0
        return self.run(commands), self.python_calls


@pytest.fixture
def source() -> Node:
    node = Node()
    node.set_slot(SLOT, "MIGRATING")
    return node


def test_a_source_serves_the_keys_that_it_still_has(source):
    assert source.count("INCR {b}1; MGET {b}1 {b}2; MSET {b}1 a {b}3 b") == ([2, ["2", "2"], "OK"], 0)


def test_a_key_that_the_same_pipeline_has_deleted_is_redirected(source):
    assert source.count("DEL {b}1; SET {b}1 v; GET {b}2") == ([1, ASK, "2"], 1)


def test_an_expired_key_is_redirected(source):
    source.server.active_expiry.is_on = False
    source.run("PEXPIRE {b}1 5")
    source.pass_time(10)
    assert source.run("SET {b}1 v") == [ASK]


def test_every_key_of_a_command_must_be_here_and_in_the_slot(source):
    source.run(f"SET {source.ours} v")
    replies = source.run(f"MSET {{b}}1 a {{b}}4 b; RENAME {{b}}1 {{b}}4; MGET {{b}}1 {source.ours}")
    assert [reply.split()[0] for reply in replies] == ["TRYAGAIN", "TRYAGAIN", "CROSSSLOT"]


def test_acl_rules_apply_in_an_open_slot(source):
    client = user_of(source, "+@all ~{b}1")
    assert send(client, "GET {b}1; GET {b}2").received() == ["1", NO_KEY]


def test_a_tool_lists_the_keys_of_a_slot(source):
    commands = f"DEL {{b}}2 {{b}}3; CLUSTER GETKEYSINSLOT {SLOT} 9; CLUSTER COUNTKEYSINSLOT {SLOT}"
    assert source.count(commands) == ([2, ["{b}1"], 1], 0)


def test_writes_pass_the_keys_in_flight(source):
    source.migrate("{b}1")
    assert source.count(f"INCR {{b}}2; SET {source.ours} v; GET {{b}}1") == ([3, "OK", "1"], 0)
    assert source.count(f"MULTI; DEL {source.ours}; EXEC") == (["OK", "QUEUED", [1]], 0)


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize(
    "write",
    [
        "DEL {b}1",
        "MSET {b}2 a {b}1 b",
        "COPY {b}2 {b}1 REPLACE",
        "SMOVE {b}2 {b}1 member",
        "RENAME {b}2 {b}3",
        "MULTI; DEL {b}2; DEL {b}1; EXEC",
    ],
)
def test_a_write_that_may_reach_a_key_in_flight_waits(write, is_open):
    node = Node()
    if is_open:
        node.set_slot(SLOT, "MIGRATING")
    node.migrate("{b}1")
    assert send(node.client(), write).session.blocked is not None
    assert node.run("MGET {b}1 {b}2 {b}3") == [["1", "2", "3"]]


def test_a_target_restores_keys_but_serves_no_client_without_asking():
    node = Node()
    key = node.theirs
    restore = pack([MovingKey(key.encode(), 0, b"v")], replace=False)
    assert node.client()(*restore).startswith("MOVED")
    node.set_slot(key_slot(key.encode()), "IMPORTING")
    node.python_calls = 0
    assert (node.client()(*restore), node.python_calls) == ("OK", 0)
    assert node.run(f"GET {key}")[0].startswith("MOVED")
    assert node.run(f"ASKING; GET {key}") == ["OK", "v"]


@pytest.fixture
def target() -> Node:
    node = Node()
    node.set_slot(key_slot(node.theirs.encode()), "IMPORTING")
    return node


def test_a_target_serves_the_command_after_asking(target):
    key = f"{{{target.theirs}}}"
    commands = f"ASKING; SET {key}1 a; ASKING; INCR {key}2; ASKING; MGET {key}1 {key}2"
    assert target.count(commands) == (["OK", "OK", "OK", 1, "OK", ["a", "1"]], 0)


@pytest.mark.parametrize("command", ["SET {key} v", "INCRBY {key} x", "PING", "GET {{b}}1"])
def test_asking_lasts_for_one_command(target, command):
    key = target.theirs
    assert target.run(f"ASKING; {command.format(key=key)}; GET {key}")[2].startswith("MOVED")


def test_a_target_refuses_several_keys_until_all_have_arrived(target):
    key = f"{{{target.theirs}}}"
    assert target.run(f"ASKING; SET {key}1 a; ASKING; MGET {key}1 {key}2")[3].startswith("TRYAGAIN")


def test_asking_ends_when_a_blocked_command_is_served(target):
    key = target.theirs
    waiting = send(target.client(), f"ASKING; BLPOP {key} 0; LLEN {key}")
    assert target.run(f"ASKING; RPUSH {key} a; LLEN {key}")[2].startswith("MOVED")
    target.pass_time(1)
    _, popped, length = waiting.received()
    assert popped == [key, "a"] and length.startswith("MOVED")

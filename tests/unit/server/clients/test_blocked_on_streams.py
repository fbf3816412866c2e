"""Blocking XREAD and XREADGROUP: which entries wake which clients, and what else unblocks them."""

from __future__ import annotations

import pytest

from tests.unit.server.client import World
from tests.unit.server.clients.blocking import waiting

KEY_GONE = GROUP_GONE = "NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option"


@pytest.fixture
def world():
    return World()


@pytest.fixture
def writer(world):
    return world.client()


def entries(key, *numbers):
    """The reply that shows these entries of one stream."""
    return [[key, [[f"{number}-0", ["f", str(number)]] for number in numbers]]]


def add(writer, key, *numbers):
    for number in numbers:
        writer("XADD", key, number, "f", number)


@pytest.fixture
def group(writer):
    """A stream `s` with the entry 1-0, which the group `g` has read."""
    add(writer, "s", 1)
    writer("XGROUP", "CREATE", "s", "g", "$")


def test_every_xread_client_gets_the_entry(world, writer):
    clients = [waiting(world, "XREAD", "BLOCK", 0, "STREAMS", "s", "0") for _ in range(3)]
    add(writer, "s", 1)
    assert [client.received() for client in clients] == [[entries("s", 1)]] * 3


def test_dollar_means_the_last_id_at_the_time_of_the_call(world, writer):
    add(writer, "s", 1)
    client = waiting(world, "XREAD", "BLOCK", 0, "STREAMS", "s", "t", "$", "$")
    writer("MULTI")
    add(writer, "s", 2, 3)
    writer("DEL", "s")
    add(writer, "s", 4, 5)
    writer("EXEC")
    assert client.received() == [entries("s", 4, 5)]


def test_an_entry_with_a_smaller_id_wakes_nobody(world, writer):
    client = waiting(world, "XREAD", "BLOCK", 0, "STREAMS", "s", "5")
    add(writer, "s", 4)
    assert client.received() == []
    add(writer, "s", 5, 6, 7)
    assert client.received() == [entries("s", 6)]


def test_xread_stays_blocked_when_its_key_is_deleted(world, writer):
    add(writer, "s", 7)
    client = waiting(world, "XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    writer("SET", "s", "text")
    writer("DEL", "s")
    assert client.received() == []
    add(writer, "s", 8)
    assert client.received() == [entries("s", 8)]


def test_each_entry_goes_to_one_consumer_in_the_order_they_came(world, writer, group):
    commands = [("XREADGROUP", "GROUP", "g", name, "BLOCK", 0, "STREAMS", "s", ">") for name in ("a", "b")]
    first, second = (waiting(world, *args) for args in commands)
    add(writer, "s", 2)
    assert (first.received(), second.received()) == ([entries("s", 2)], [])
    add(writer, "s", 3)
    assert second.received() == [entries("s", 3)]
    assert writer("XPENDING", "s", "g") == [2, "2-0", "3-0", [["a", "1"], ["b", "1"]]]


def test_a_blocked_consumer_follows_the_current_id_of_its_group(world, writer, group):
    client = waiting(world, "XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "s", ">")
    writer("XGROUP", "SETID", "s", "g", "10")
    add(writer, "s", 9)
    assert client.received() == []
    add(writer, "s", 11)
    assert client.received() == [entries("s", 11)]


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (("DEL", "s"), KEY_GONE),
        (("SET", "s", "text"), "WRONGTYPE Operation against a key holding the wrong kind of value"),
        (("RENAME", "s", "t"), KEY_GONE),
        (("FLUSHALL",), KEY_GONE),
        (("PEXPIREAT", "s", 1), KEY_GONE),
        (("XGROUP", "DESTROY", "s", "g"), GROUP_GONE),
    ],
)
def test_a_consumer_gets_an_error_when_its_key_or_group_is_deleted(world, writer, group, command, error):
    client = waiting(world, "XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "s", ">")
    writer(*command)
    assert client.received() == [error]


def test_another_group_does_not_matter(world, writer, group):
    writer("XGROUP", "CREATE", "s", "h", "$")
    client = waiting(world, "XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "s", ">")
    writer("XGROUP", "DESTROY", "s", "h")
    assert client.received() == []


def test_reading_pending_entries_never_blocks(world, writer, group):
    assert writer("XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "s", "0") == [["s", []]]


def test_stream_reads_in_a_transaction_never_block(writer, group):
    writer("MULTI")
    writer("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    writer("XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "s", ">")
    assert writer("EXEC") == [None, None]


def test_xread_times_out(world, writer):
    client = waiting(world, "XREAD", "BLOCK", 100, "STREAMS", "s", "$")
    world.pass_time(99)
    assert client.received() == []
    world.pass_time(1)
    assert client.received() == [None]


def test_a_consumer_exists_while_it_waits(world, writer, group):
    waiting(world, "XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "s", ">")
    assert [consumer[1] for consumer in writer("XINFO", "CONSUMERS", "s", "g")] == ["a"]


def claiming(world, consumer, idle_ms):
    return waiting(
        world, "XREADGROUP", "GROUP", "g", consumer, "BLOCK", 0, "CLAIM", idle_ms, "STREAMS", "s", ">"
    )


def claimed(idle_ms, deliveries):
    """All that a client with CLAIM receives when it gets the entry 2-0."""
    return [[["s", [["2-0", ["f", "2"], idle_ms, deliveries]]]]]


@pytest.fixture
def pending(writer, group):
    add(writer, "s", 2)
    writer("XREADGROUP", "GROUP", "g", "crashed", "STREAMS", "s", ">")


def test_an_idle_entry_is_claimed_by_the_next_blocked_consumer(world, writer, group):
    first, patient, second = claiming(world, "a", 100), claiming(world, "b", 500), claiming(world, "c", 100)
    add(writer, "s", 2)
    assert first.received() == claimed(0, 0)
    world.pass_time(99)
    assert second.received() == []
    world.pass_time(1)
    assert second.received() == claimed(100, 1)
    world.pass_time(499)
    assert patient.received() == []
    world.pass_time(1)
    assert patient.received() == claimed(500, 2)
    assert not world.server.blocked_on_keys.retries


@pytest.mark.parametrize("command", ["XACK s g 2", "XDEL s 2", "XGROUP DELCONSUMER s g crashed"])
def test_claim_stays_blocked_if_the_pending_entry_is_removed(world, writer, pending, command):
    client = claiming(world, "a", 100)
    writer(*command.split())
    world.pass_time(100)
    assert client.received() == []
    assert not world.server.blocked_on_keys.retries


def test_claim_gets_an_entry_that_another_client_makes_idle(world, writer, pending):
    client = claiming(world, "a", 100)
    writer("XCLAIM", "s", "g", "crashed", 0, 2, "IDLE", 300, "JUSTID")
    assert client.received() == claimed(300, 1)


def test_nothing_is_claimed_while_writes_are_paused(world, writer, pending):
    client = claiming(world, "a", 100)
    writer("CLIENT", "PAUSE", 1000, "WRITE")
    world.pass_time(999)
    assert client.received() == []
    world.pass_time(1)
    assert client.received() == claimed(1000, 1)


def test_a_consumer_named_streams_hides_no_key_from_acl(writer, group):
    writer("ACL", "SETUSER", "app", "on", "nopass", "+@all", "~[^s]*")
    writer("AUTH", "app", "any")
    assert writer("XREADGROUP", "NOACK", "GROUP", "g", "STREAMS", "STREAMS", "s", ">").startswith("NOPERM")

"""MULTI, EXEC, DISCARD and WATCH."""

from __future__ import annotations

import pytest

from shoal.node.server.clients.client_list import flags_of
from tests.cluster.stage import A, B
from tests.unit.server.client import World
from tests.unit.server.cluster.member import KEY, Member, channel_of

EXEC_ABORTED = "EXECABORT Transaction discarded because of previous errors."


@pytest.fixture
def world():
    return World()


@pytest.fixture
def client(world):
    return world.client()


def test_commands_are_queued_and_run_as_one(world, client):
    other = world.client()
    assert client("MULTI") == "OK"
    assert client("SET", "k", 1) == "QUEUED"
    assert client("INCR", "k") == "QUEUED"
    assert other("GET", "k") is None
    assert client("EXEC") == ["OK", 2]
    assert other("GET", "k") == "2"
    assert client("GET", "k") == "2"


def test_an_error_while_running_is_one_element_and_stops_nothing(client):
    client("SET", "text", "x")
    client("MULTI")
    client("INCR", "text")
    client("SET", "after", 1)
    failed, done = client("EXEC")
    assert str(failed) == "ERR value is not an integer or out of range"
    assert done == "OK"
    assert client("GET", "after") == "1"


@pytest.mark.parametrize("resp", ["2", "3"])
def test_a_long_lrange_reply_is_not_changed_by_later_commands(client, resp):
    client("HELLO", resp)
    elements = [str(number) for number in range(300)]
    client("RPUSH", "list", *elements)
    client("MULTI")
    client("LRANGE", "list", 0, -1)
    client("DEL", "list")
    client("LRANGE", "list", 0, -1)
    assert client("EXEC") == [elements, 1, []]


@pytest.mark.parametrize("refused", [("NOSUCH",), ("GET",), ("GET", "a", "b"), ("CONFIG", "NOSUCH")])
def test_a_command_refused_while_queueing_makes_exec_run_nothing(client, refused):
    client("MULTI")
    client("SET", "k", 1)
    assert client(*refused).startswith("ERR ")
    assert client("SET", "k", 2) == "QUEUED"
    assert client("EXEC") == EXEC_ABORTED
    assert client("GET", "k") is None
    assert client("EXEC") == "ERR EXEC without MULTI"


def test_an_exec_that_is_refused_ends_the_transaction_and_says_why(world, client):
    reason = "OOM command not allowed when used memory > 'maxmemory'."
    client("WATCH", "k")
    client("MULTI")
    client("SET", "k", 1)
    world.server.gates.is_out_of_memory = True
    assert client("EXEC") == f"EXECABORT Transaction discarded because of: {reason}"
    assert client("EXEC") == "ERR EXEC without MULTI"
    assert not world.server.keyspace.databases[0].watchers


def test_nested_multi_is_rejected_without_aborting_the_transaction(client):
    client("MULTI")
    assert client("MULTI") == "ERR MULTI calls can not be nested"
    assert client("WATCH", "k") == "ERR WATCH inside MULTI is not allowed"
    client("SET", "k", 1)
    assert client("EXEC") == ["OK"]


def test_discard_and_reset_drop_the_queued_commands(client):
    for ending, answer in (("DISCARD", "OK"), ("RESET", "RESET")):
        client("MULTI")
        client("SET", "k", 1)
        assert client(ending) == answer
        assert client("GET", "k") is None
        assert client("EXEC") == "ERR EXEC without MULTI"
    assert client("DISCARD") == "ERR DISCARD without MULTI"


def test_an_empty_transaction_answers_an_empty_list(client):
    client("MULTI")
    assert client("EXEC") == []


def change(world, *args):
    world.client()(*args)


@pytest.mark.slow
@pytest.mark.parametrize(
    "changing",
    [
        ("SET", "k", "2"),
        ("SET", "k", "1"),
        ("DEL", "k"),
        ("APPEND", "k", "x"),
        ("PEXPIRE", "k", "100000"),
        ("RENAME", "k", "other"),
        ("RENAME", "source", "k"),
        ("FLUSHALL",),
        ("FLUSHDB",),
        ("SWAPDB", "0", "1"),
        ("PEXPIREAT", "k", "1"),
    ],
    ids=" ".join,
)
def test_exec_does_nothing_once_a_watched_key_has_changed(world, client, changing):
    client("SET", "k", 1)
    client("SET", "source", 1)
    client("WATCH", "k")
    change(world, *changing)
    client("MULTI")
    client("SET", "done", 1)
    assert client("EXEC") is None
    assert client("EXISTS", "done") == 0
    client("MULTI")
    assert client("EXEC") == []


@pytest.mark.parametrize(
    "harmless",
    [
        ("GET", "k"),
        ("SET", "other", "1"),
        ("SET", "k", "1", "NX"),
        ("DEL", "missing"),
        ("TOUCH", "k"),
        ("SREM", "s", "x"),
    ],
    ids=" ".join,
)
def test_exec_runs_while_no_watched_key_has_changed(world, client, harmless):
    client("SET", "k", 1)
    client("SADD", "s", "y")
    client("WATCH", "k", "s")
    change(world, *harmless)
    client("MULTI")
    client("INCR", "k")
    assert client("EXEC") == [2]


def test_ltrim_aborts_the_transaction_even_if_it_removes_nothing(world, client):
    client("RPUSH", "k", "a")
    client("WATCH", "k")
    world.client()("LTRIM", "k", 0, -1)
    client("MULTI")
    assert client("EXEC") is None


def test_a_watched_key_that_expires_untouched_aborts_the_transaction(world, client):
    client("SET", "k", 1, "PX", 50)
    client("WATCH", "k")
    world.pass_time(60)
    client("MULTI")
    assert client("EXEC") is None


def test_a_key_that_expired_before_watch_does_not_abort_the_transaction(world, client):
    world.server.active_expiry.is_on = False
    client("SET", "k", 1, "PX", 50)
    world.pass_time(60)
    client("WATCH", "k")
    client("MULTI")
    client("SET", "k", 2)
    assert client("EXEC") == ["OK"]


@pytest.mark.parametrize("ending", ["UNWATCH", "DISCARD", "EXEC", "RESET"])
def test_unwatch_discard_exec_and_reset_end_watching(world, client, ending):
    client("WATCH", "k")
    if ending in ("DISCARD", "EXEC"):
        client("MULTI")
    client(ending)
    change(world, "SET", "k", 1)
    assert flags_of(client.session) == "N"
    assert not world.server.keyspace.databases[0].watchers
    client("MULTI")
    assert client("EXEC") == []


def test_a_disconnect_removes_the_watches_of_a_client(world, client):
    client("WATCH", "k", "k", "other")
    world.server.disconnect(client.session)
    assert not world.server.keyspace.databases[0].watchers


def test_a_write_by_the_watching_client_aborts_its_transaction(client):
    client("WATCH", "k")
    client("SET", "k", 1)
    client("MULTI")
    assert client("EXEC") is None


def test_queued_commands_of_a_client_that_leaves_never_run(world, client):
    client("MULTI")
    client("SET", "k", 1)
    world.server.disconnect(client.session)
    assert world.client()("GET", "k") is None


@pytest.mark.slow
@pytest.mark.parametrize("stale_in", [(0,), (1,), (0, 1)])
def test_swapping_expired_keys_does_not_abort_the_transaction(world, client, stale_in):
    world.server.active_expiry.is_on = False
    for database in stale_in:
        client("SELECT", database)
        client("SET", "k", "v", "PX", 1)
    world.pass_time(10)
    client("SELECT", 1)
    client("WATCH", "k")
    client("SWAPDB", 0, 1)
    client("MULTI")
    client("PING")
    assert client("EXEC") == ["PONG"]


@pytest.mark.parametrize("holder", [0, 1])
def test_swapping_a_watched_key_in_or_out_fails_the_transaction(client, holder):
    client("SELECT", holder)
    client("SET", "k", "v")
    client("SELECT", 1)
    client("WATCH", "k")
    client("SWAPDB", 0, 1)
    client("MULTI")
    client("PING")
    assert client("EXEC") is None


def test_exec_is_refused_where_a_queued_command_would_be(world, client):
    client("CONFIG", "SET", "replica-serve-stale-data", "no")
    client("MULTI")
    client("GET", "k")
    world.server.follow_primary("127.0.0.1", 7001)
    assert client("EXEC").startswith("EXECABORT Transaction discarded because of: MASTERDOWN")
    client("MULTI")
    client("PING")
    assert client("EXEC").startswith("EXECABORT")


def test_a_cluster_node_queues_local_commands_and_redirects_the_others():
    member = Member(A)
    member.set_cluster_ok(True)  # a primary starts with the cluster down
    client = member.client()
    client("MULTI")
    assert client("SET", KEY, 1) == "QUEUED"
    assert client("PING") == "QUEUED"
    assert client("EXEC") == ["OK", "PONG"]
    client("MULTI")
    assert client("SET", channel_of(member, B), 1).startswith("MOVED ")
    assert client("EXEC") == EXEC_ABORTED

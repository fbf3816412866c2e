"""EXEC with IFEQ, IFNE, NX and XX, as Valkey 9.2 documents it."""

from __future__ import annotations

import pytest

from tests.cluster.stage import D
from tests.unit.server.client import Client, World
from tests.unit.server.cluster.member import KEY, Counted, Member

DISCARDED = "EXECABORT Transaction discarded because of: "
MALFORMED = DISCARDED + "invalid check condition syntax"
WRONG_TYPE = DISCARDED + "WRONGTYPE Operation against a key holding the wrong kind of value"


@pytest.fixture
def world():
    return World()


@pytest.fixture
def client(world):
    client = world.client()
    client("SET", "version", 7)
    client("RPUSH", "list", "x")
    client("SET", "expired", "x", "PX", 1)
    world.pass_time(2)
    return client


def count_if(client: Client, conditions: str, key: str = "count") -> object:
    assert client("MULTI") == "OK"
    assert client("INCR", key) == "QUEUED"
    return client("EXEC", *conditions.split())


@pytest.mark.parametrize(
    ("conditions", "reply"),
    [
        ("IFEQ version 7", [1]),
        ("ifeq version 07", None),
        ("IFEQ none 7", None),
        ("IFNE version 7", None),
        ("IFNE version NX", [1]),
        ("IFNE none 7", [1]),
        ("NX count", [1]),
        ("NX list", None),
        ("XX list", [1]),
        ("XX expired", None),
        ("XX list NX expired IFEQ version 7", [1]),
        ("XX list NX expired IFEQ version 8", None),
        ("IFEQ list x", WRONG_TYPE),
        ("IFNE list x", WRONG_TYPE),
        ("XX none IFEQ list x", None),
        ("NX", MALFORMED),
        ("XX none IFEQ version", MALFORMED),
        ("IFDEQ version 0000000000000000", MALFORMED),
    ],
)
def test_the_transaction_runs_if_all_conditions_hold_and_ends_in_any_case(client, conditions, reply):
    assert count_if(client, conditions) == reply
    assert client("GET", "count") == ("1" if reply == [1] else None)


def test_watched_keys_and_earlier_errors_come_before_conditions(client):
    assert client("EXEC", "NX", "none") == "ERR EXEC without MULTI"
    client("WATCH", "version")
    client("INCR", "version")
    assert count_if(client, "IFEQ list x") is None
    client("MULTI")
    client("NOSUCH")
    assert client("EXEC", "XX", "none") == "EXECABORT Transaction discarded because of previous errors."


def test_conditions_name_keys_that_are_read(client):
    found = client("COMMAND", "GETKEYSANDFLAGS", "EXEC", "IFEQ", "a", "NX", "XX", "b")
    assert found == [["a", ["RO", "access"]], ["b", ["RO", "access"]]]
    ((_, arity, flags, *_),) = client("COMMAND", "INFO", "EXEC")
    assert arity == -1
    assert {"movablekeys", "no_mandatory_keys"} <= set(flags)


def test_a_condition_needs_permission_to_read_its_key(client):
    client("ACL", "SETUSER", "app", "on", "nopass", "+@all", "~count", "%W~version", "%R~list")
    client("AUTH", "app", "any")
    assert count_if(client, "XX list IFEQ version 7").startswith(DISCARDED + "NOPERM")
    assert count_if(client, "IFEQ version 8 NX") == MALFORMED
    assert count_if(client, "XX list") == [1]
    assert count_if(client, "") == [2]


def test_in_a_cluster_conditions_belong_to_the_slot_of_the_transaction():
    member = Counted()
    client = member.client()
    assert count_if(client, f"NX {member.also_ours}", member.ours).startswith("CROSSSLOT")
    assert count_if(client, f"NX {{{member.ours}}}lock", member.ours) == [1]
    client("MULTI")
    assert client("EXEC", "NX", member.theirs).startswith("MOVED")
    assert client("PING") == "PONG"


def test_a_condition_reads_no_data_that_are_still_loading(world, client):
    client("MULTI")
    world.server.gates.loading = True
    assert client("EXEC", "NX", "none").startswith(DISCARDED + "LOADING")


def test_a_replica_redirects_a_condition_even_if_it_could_run_the_transaction():
    client = Member(D).client()
    client("MULTI")
    assert client("SPUBLISH", KEY, "message") == "QUEUED"
    assert str(client("EXEC", "XX", KEY)).startswith("MOVED")


def test_a_malformed_exec_without_multi_aborts_and_ends_the_watch(client: Client) -> None:
    client("WATCH", "a")
    client("SET", "a", 1)
    assert client("EXEC", "x").startswith("EXECABORT Transaction discarded because of: wrong number")
    assert [client("MULTI"), client("GET", "a"), client("EXEC")] == ["OK", "QUEUED", ["1"]]

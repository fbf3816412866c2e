"""MULTI and WATCH through the plain port."""

import pytest

from shoal.cluster.slots import key_slot
from tests.sim.plain.plain_cluster import A, B, C, PlainCluster


@pytest.fixture
def cluster():
    return PlainCluster()


def outcome(client, *lines):
    return client.pipeline("MULTI", *lines, "EXEC")[-1]


@pytest.mark.smoke
def test_a_transaction_on_one_slot_runs_on_its_owner(cluster):
    replies = cluster.plain().pipeline("MULTI", f"INCR {A}", "PING", "LPUSH {a}x 1", f"LPOP {A}", "EXEC")
    assert replies[:5] == ["OK", *["QUEUED"] * 4]
    assert replies[5][:3] == [1, "PONG", 1] and "WRONGTYPE" in str(replies[5][3])


def test_a_whole_database_takes_any_keys(cluster):
    assert outcome(cluster.plain(1), f"SET {A} 1", f"RENAME {A} {B}", "DBSIZE") == ["OK", "OK", 1]


def test_a_transaction_across_slots_is_refused_whole(cluster):
    client = cluster.plain()
    assert outcome(client, f"SET {A} 1", f"SET {B} 1").startswith("CROSSSLOT")
    assert client("DBSIZE") == 0


WRITES_ACROSS_SLOTS = [
    f"MULTI;DECRBY {A} 10;INCRBY {B} 10;EXEC",
    f"MULTI;MSET {B} 1 {A} 1;EXEC",
    f"MSET {A} 1 {B} 1",
    f"MSETNX {{a}}new 1 {{{B}}}new 1",
    f"MSETEX 2 {A} 1 {B} 1 EX 60",
    f"JSON.MSET {{a}}new $ 1 {{{B}}}new $ 1",
    f"TS.MADD {{a}}new 1 1 {{{B}}}series 1 1",
]


@pytest.mark.parametrize("trouble", ["CONFIG SET maxmemory 1", "CLIENT PAUSE 60000 WRITE"])
def test_no_write_runs_in_part_while_a_shard_is_full_or_paused(cluster, trouble):
    client = cluster.plain()
    client.pipeline(f"SET {A} 100", f"SET {B} 100", f"TS.CREATE {{{B}}}series")
    cluster.ask(cluster.owner(A), *trouble.split())
    for lines in WRITES_ACROSS_SLOTS:
        client("MGET", A, B)  # with open upstreams, compiled code takes the next command
        refusal = client.pipeline(*lines.split(";"))[-1]
        assert refusal.startswith("CROSSSLOT") and "database 1" in refusal, lines
    assert client.pipeline(f"MGET {A} {B}", "DBSIZE", f"TS.GET {{{B}}}series") == [["100", "100"], 3, []]


def test_a_deletion_across_slots_says_if_it_ran_in_part_and_can_be_repeated(cluster):
    client = cluster.plain()
    client.pipeline(f"SET {A} 1", f"SET {B} 1")
    cluster.ask(cluster.owner(A), "CONFIG", "SET", "min-replicas-to-write", 2)
    assert client("DEL", A, B).startswith("ERR The command has run only in part")
    cluster.ask(cluster.owner(A), "CONFIG", "SET", "min-replicas-to-write", 0, "maxmemory", 1)
    assert client.pipeline(f"UNLINK {A} {B}", "DBSIZE") == [1, 0]


def test_a_split_transaction_splits_its_commands_too():
    client = PlainCluster(cluster_plain_split_transactions=True).plain()
    lines = ["ECHO first", f"MSET {A} 1 {B} 2", f"EXPIRE {B} 9", "PING", f"MGET {B} {C} {A}", f"DEL {A} {B}"]
    assert outcome(client, *lines) == ["first", "OK", 1, "PONG", ["2", None, "1"], 2]
    assert outcome(client, f"SET {C} 1", f"RENAME {A} {B}").startswith("CROSSSLOT")
    client("WATCH", A)
    assert outcome(client, f"SET {A} 1", f"SET {B} 1").startswith("CROSSSLOT")
    assert client("DBSIZE") == 0


def test_a_split_transaction_that_one_shard_refuses_reports_each_command():
    cluster = PlainCluster(cluster_plain_split_transactions=True)
    cluster.ask(cluster.owner(A), "CONFIG", "SET", "maxmemory", 1)
    refused, done, both = outcome(cluster.plain(), f"INCR {A}", f"INCR {B}", f"MSET {A} 1 {C} 1")
    assert str(refused).startswith("OOM") and done == 1 and "only in part" in str(both)
    assert cluster.plain()("MGET", A, B, C) == [None, "1", "1"]


def test_exec_names_what_the_owner_has_refused(cluster):
    cluster.ask(cluster.owner(A), "CONFIG", "SET", "maxmemory", 1)
    assert outcome(cluster.plain(), f"SET {A} 1").startswith(
        "EXECABORT Transaction discarded because of: OOM"
    )


@pytest.mark.parametrize(
    "line", ["SELECT 2", "HELLO 3", "SUBSCRIBE news", "CLIENT REPLY OFF", "FLUSHALL", "GET"]
)
def test_nothing_in_a_transaction_can_change_a_shared_link(cluster, line):
    client = cluster.plain(1)
    assert outcome(client, f"SET {A} 1", line).startswith("EXECABORT")
    assert client.pipeline(f"GET {A}", f"INCR {A}") == [None, 1]


@pytest.mark.smoke
@pytest.mark.parametrize("database", [0, 1])
def test_watch_sees_a_change_through_any_entry_and_then_ends(cluster, database):
    client, other = cluster.plain(database), cluster.plain(database, cluster.owner(A))
    client("WATCH", A)
    assert outcome(client, f"INCR {A}") == [1]
    client("WATCH", A)
    other("INCR", A)
    assert outcome(client, f"INCR {A}") is None
    client.pipeline(f"WATCH {A}", "UNWATCH")
    other("INCR", A)
    client("WATCH", "{a}x")
    assert outcome(client, f"INCR {A}") == [4]


@pytest.mark.parametrize("event", ["failover", "migration", "kill"])
def test_exec_fails_if_the_watched_slot_has_a_new_owner(cluster, event):
    client = cluster.plain()
    client("WATCH", A)
    if event == "failover":
        cluster.fail_over(cluster.owner(A))
    elif event == "migration":
        cluster.move(key_slot(A.encode()), cluster.owner(B))
    else:
        cluster.owner(A).kill()
        cluster.run_until(cluster.is_settled, "the replica takes over")
    assert outcome(client, f"INCR {A}") is None
    client("WATCH", A)
    assert outcome(client, f"INCR {A}") == [1]


def test_a_malformed_exec_without_multi_aborts_and_ends_the_watch():
    client = PlainCluster().plain()
    client("WATCH", "a")
    client("SET", "a", 1)
    assert client("EXEC", "x").startswith("EXECABORT Transaction discarded because of: wrong number")
    assert [client("MULTI"), client("GET", "a"), client("EXEC")] == ["OK", "QUEUED", ["1"]]


def test_exec_fails_if_the_client_has_changed_its_database_since_watch(cluster):
    client = cluster.plain(1)
    client.pipeline(f"WATCH {A}", "SELECT 2")
    assert outcome(client, f"INCR {A}") is None
    assert outcome(client, f"INCR {A}") == [1]

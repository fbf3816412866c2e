"""Once a client's links are open, the compiled loop forwards its commands. They must behave as before."""

from random import Random

import pytest

from shoal.cluster.slots import home_slot, key_slot
from shoal.node.server.clients.client_limits import MAX_UNSENT_BYTES
from tests.sim.plain.plain_cluster import A, B, C, PlainCluster
from tests.sim.plain.raw_clients import take_nothing


def with_open_links(cluster, database=0):
    client = cluster.plain(database)
    client("MGET", A, B, C)
    return client


def test_split_commands_agree_with_a_whole_database_while_a_slot_moves_key_by_key():
    cluster = PlainCluster(0, cluster_plain_split_transactions=True)
    rng, slot = Random(1), key_slot(A.encode())
    spread, whole = with_open_links(cluster), with_open_links(cluster, 1)
    names = [A, *(f"{{{number % 20}}}{number}" for number in range(40))]
    for turn in range(40):
        if turn == 20:  # from now on, a primary runs some parts of a request and hands back the rest
            cluster.ask(cluster.owner(B), "CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.owner(A).id)
            cluster.ask(cluster.owner(A), "CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.owner(B).id)
        lines = []
        for name in rng.choices(["MSET", "MGET", "DEL", "EXISTS"], k=4):
            keys = rng.choices(names, k=rng.randint(2, 40))
            lines.append(
                " ".join([name, *(f"{key} {rng.random()}" if name == "MSET" else key for key in keys)])
            )
        assert spread.pipeline(*lines) == whole.pipeline(*lines)


def test_a_full_shard_gives_the_same_errors():
    cluster = PlainCluster(0, cluster_plain_split_transactions=True)
    cluster.ask(cluster.owner(A), "CONFIG", "SET", "maxmemory", 1)
    for lines in ([f"MSET {A} 1 {B} 2"], [f"MSET {A} 1 {B}"], ["MULTI", f"GET {A}", f"INCR {A}", "EXEC"]):
        replies = cluster.plain().pipeline(*lines)
        assert with_open_links(cluster).pipeline(*lines) == replies and replies[-1].startswith("E")


def test_each_command_of_a_transaction_gets_a_reply_if_its_shard_is_down():
    cluster = PlainCluster(0)
    client = with_open_links(cluster)
    cluster.ask(cluster.owner(A), "CLUSTER", "DELSLOTS", key_slot(A.encode()))
    *queued, outcome = client.pipeline("MULTI", f"INCR {A}", f"INCR {A}", "EXEC")
    assert queued == ["OK", "QUEUED", "QUEUED"] and outcome.startswith("EXECABORT")
    assert client("MGET", B, A, C).startswith("CLUSTERDOWN")


def test_a_message_neither_overtakes_a_write_nor_is_overtaken():
    cluster = PlainCluster(0)
    client, subscriber, reader = with_open_links(cluster), cluster.plain(), cluster.plain()
    subscriber("SUBSCRIBE", "news")
    cluster.ask(cluster.owner(A), "CLIENT", "PAUSE", 500, "WRITE")
    client._client.send(("INCR", A), ("PUBLISH", "news", 1))
    cluster.run(200)
    assert subscriber.drain() == [] and [client.receive(), client.receive()] == [1, 1]
    cluster.ask(cluster.owner(B), "CLIENT", "PAUSE", 500, "WRITE")
    client._client.send(("PUBLISH", "news", 2), ("INCR", A))
    cluster.run(200)
    assert reader("GET", A) == "1"


@pytest.mark.parametrize("line", ["EVAL return(1) 1 secret", "PUBLISH secret 1", f"MGET {A} secret"])
@pytest.mark.parametrize("database", [0, 1])
def test_the_entry_checks_permissions(database, line):
    cluster = PlainCluster(0)
    cluster.ask(cluster.entry, "ACL", "SETUSER", "ann", "on", "nopass", "~?", "+@all")
    client = cluster.plain(database)
    client.pipeline("AUTH ann any", f"MGET {A} {B} {C}", "EVAL return(1) 0")
    alone, _, queued, outcome = client.pipeline(line, "MULTI", line, "EXEC")
    assert alone.startswith("NOPERM") and queued == alone and outcome.startswith("EXECABORT")


def test_a_pop_that_was_received_does_not_return():
    cluster = PlainCluster(0, at_least_once_pops=True)
    client = with_open_links(cluster, 1)
    assert [client("RPUSH", "jobs", 1), client("LPOP", "jobs"), client("LLEN", "jobs")] == [1, "1", 0]
    cluster.run(100)
    cluster.entry.kill()
    cluster.run(500)
    assert cluster.plain(1, cluster.home(1))("LLEN", "jobs") == 0


@pytest.mark.parametrize("event", ["push", "failover", "unblock", "revoke", "close"])
def test_a_second_blocking_pop_waits_like_the_first(event):
    cluster = PlainCluster()
    cluster.ask(cluster.entry, "ACL", "SETUSER", "ann", "on", "nopass", "~*", "+@all")
    worker, other = cluster.plain(1), cluster.plain(1)
    number = worker.pipeline("AUTH ann any", "GET a", "BLPOP jobs 0.01", "CLIENT ID")[-1]
    worker.send("BLPOP", "jobs", 60)
    cluster.run(100)
    assert "flags=b" in other("CLIENT", "LIST", "ID", number)
    if event == "push":
        worker.send("RPUSH", "jobs", "too early")
    elif event == "failover":
        cluster.fail_over(cluster.home(1))
    elif event == "unblock":
        assert other("CLIENT", "UNBLOCK", number) == 1 and worker.receive() is None
    elif event == "revoke":
        other("ACL", "SETUSER", "ann", "resetkeys")
        assert worker.receive().startswith("NOPERM")
    else:
        worker.close()
    cluster.run(100)
    other("RPUSH", "jobs", 1)
    assert (worker.receive() if event in ("push", "failover") else other("BLPOP", "jobs", 1)) == ["jobs", "1"]


@pytest.mark.parametrize("in_transactions", [False, True])
def test_large_replies_after_small_ones_wait_for_their_reader_and_delay_no_other(in_transactions):
    cluster, size = PlainCluster(0), 1 << 20
    slow = cluster.plain(1)
    slow.pipeline(f"SETRANGE large {size - 1} x", *["GET small"] * 300)
    (session,) = [each for each in cluster.entry.server.sessions.values() if each.is_on_plain_port]
    connection = cluster.entry.process.runtime.reactor.by_session[session.id]
    transmit, connection.transmit = connection.transmit, take_nothing
    step = [("GET", "large"), ("INCR", "n")]
    slow._client.send(*([("MULTI",), *step, ("EXEC",)] if in_transactions else step) * 80)
    cluster.run(300)
    assert int(cluster.plain(1)("GET", "n")) < 48 and session.out_bytes < 1.5 * MAX_UNSENT_BYTES
    connection.transmit = transmit
    for count in range(1, 81):
        replies = [slow.receive() for _ in range(4 if in_transactions else 2)]
        value, number = replies[-1] if in_transactions else replies
        assert (len(value), number) == (size, count)


@pytest.mark.parametrize("event", ["move", "failover"])
def test_all_entries_find_a_script_until_it_is_flushed(event):
    cluster = PlainCluster()
    loader, client = cluster.plain(1), cluster.plain(1, cluster.owner(A))
    digest = loader("SCRIPT", "LOAD", "return 7")
    if event == "move":
        cluster.move(home_slot(1), cluster.owner(B))
    else:
        cluster.fail_over(cluster.home(1))
    assert client.pipeline("MULTI", f"EVALSHA {digest} 0", "EXEC") == ["OK", "QUEUED", [7]]
    assert client("SCRIPT", "FLUSH") == "OK"
    assert all(each("EVALSHA", digest, 0).startswith("NOSCRIPT") for each in (loader, client))

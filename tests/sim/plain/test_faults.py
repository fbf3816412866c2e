"""Faults that need too rare a coincidence for the trial."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from tests.sim.nodes.node import BUS_PORT, PLAIN_PORT, PORT, Node
from tests.sim.plain.plain_cluster import A, B, C, PlainCluster


def others(cluster: PlainCluster, *nodes: Node) -> list[str]:
    return [each.host for each in cluster.nodes if each not in nodes]


def remembered_pops(cluster: PlainCluster) -> int:
    cluster.run(50)
    return sum(len(shard[0].server.context.pops.by_number) for shard in cluster.shards)


def test_a_pipelined_command_does_not_acknowledge_the_pop_before_it():
    cluster = PlainCluster(at_least_once_pops=True)
    worker, other = cluster.plain(), cluster.plain(node=cluster.owner(A))
    assert other("RPUSH", A, 1, 2, 3) == 3
    cluster.network.cut([cluster.entry.host], ["127.0.0.1"], PLAIN_PORT, one_way=True)
    worker._client.send(("LPOP", A), ("LPOP", A), ("LLEN", A))
    cluster.run(100)
    assert other("LRANGE", A, 0, -1) == ["3"]
    cluster.entry.kill()
    cluster.run(100)
    assert other("LRANGE", A, 0, -1) == ["1", "2", "3"]


@pytest.mark.parametrize("command", [("PING",), ("GET", B), ("LLEN", A)])
def test_any_command_acknowledges_the_pops_on_all_shards(command):
    cluster = PlainCluster(at_least_once_pops=True)
    worker = cluster.plain()
    assert worker.pipeline(f"RPUSH {A} 1", f"RPUSH {C} 2", f"LPOP {A}", f"LPOP {C}") == [1, 1, "1", "2"]
    assert remembered_pops(cluster) == 2
    worker(*command)
    assert remembered_pops(cluster) == 0


def test_a_worker_that_is_busy_with_its_job_is_not_idle():
    cluster = PlainCluster(at_least_once_pops=True, timeout=1)
    worker = cluster.plain()
    assert worker.pipeline(f"RPUSH {A} 1", f"LPOP {A}") == [1, "1"]
    cluster.run(3000)
    assert worker("LLEN", A) == 0


def test_wait_counts_no_copy_of_a_write_that_was_lost_while_the_entry_heard_nothing():
    cluster = PlainCluster()
    client, (primary, replica) = cluster.plain(), cluster.shards[2]
    cluster.network.cut([cluster.entry.host], others(cluster, cluster.entry), BUS_PORT)
    lag = cluster.network.cut([primary.host], [replica.host], PORT)
    assert client("SET", A, "lost") == "OK"
    cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.run(100)
    cluster.network.heal(lag)
    cluster.run_until(lambda: not primary.server.is_primary and not len(primary.server.keyspace), "it syncs")
    cluster.ask(primary, "CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.run(300)
    assert client("WAIT", 1, 300) == 0


def test_exec_fails_if_the_client_has_read_from_another_primary_than_it_has_watched_on():
    cluster = PlainCluster()
    client, (primary, replica) = cluster.plain(), cluster.shards[2]
    assert client("WATCH", A) == "OK"
    cluster.network.cut([primary.host], others(cluster, primary), BUS_PORT)
    cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.run(100)
    assert cluster.ask(replica, "SET", A, "changed") == "OK"
    assert client.pipeline(f"GET {A}", "MULTI", f"SET {A} mine", "EXEC") == ["changed", "OK", "QUEUED", None]


def test_a_client_that_is_always_refused_does_not_starve_the_one_behind_it():
    cluster = PlainCluster()
    cluster.network.max_delay_ms = 1
    stuck, behind, source, target = cluster.plain(), cluster.plain(), cluster.owner(A), cluster.owner(B)
    slot, elsewhere = key_slot(A.encode()), "{d}"
    assert stuck("SET", A, 1) == behind("SET", elsewhere, 2) == "OK"
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    stuck._client.send(("MGET", A, f"{{{A}}}missing"))
    behind._client.send(("GET", elsewhere))
    assert behind.receive() == "2"
    assert not stuck.drain()


def test_a_write_behind_a_scan_that_is_handed_back_runs_once():
    cluster = PlainCluster()
    cluster.network.max_delay_ms = 1
    scanner, writer, source = cluster.plain(), cluster.plain(), cluster.owner(A)
    slot = key_slot(A.encode())
    assert writer("SET", "{d}", 0) == "OK"
    cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.owner(B).id)
    cluster.entry.pause()  # so that it sends both in one piece
    scanner.send("SCAN", slot)
    writer.send("INCR", "{d}")
    cluster.entry.resume()
    assert (writer.receive(), writer("GET", "{d}")) == (1, "1")


def test_the_redirect_for_a_client_that_has_gone_is_not_followed_by_the_one_behind_it():
    cluster = PlainCluster(0)
    gone, behind, source, target = cluster.plain(), cluster.plain(), cluster.owner(A), cluster.owner(B)
    slot, number = key_slot(A.encode()), gone("CLIENT", "ID")
    assert behind("SET", A, 10) == "OK"
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    source.pause()
    gone.send("GET", f"{{{A}}}missing")
    behind.send("INCR", A)
    assert cluster.ask(cluster.entry, "CLIENT", "KILL", "ID", number) == 1
    source.resume()
    assert behind.receive() == 11


@pytest.mark.parametrize("answer", [b"+OK\r\n", b"HTTP/1.1 400 Bad Request for you\r\n", b">1\r\n:1\r\n"])
def test_an_entry_survives_another_program_on_the_address_of_a_primary(answer):
    cluster = PlainCluster(0)
    client, owner = cluster.plain(), cluster.owner(A)
    owner.pause()
    client.send("INCR", A)
    (link,) = cluster.entry.server.plain_port.forwarding.pool.upstreams
    link.receive(2 * answer)  # for PLAIN-ENTRY and PLAIN-LINK
    cluster.entry.process.runtime.reactor.finish_turn()
    assert client.receive().endswith("runs a server that cannot serve a plain port")


@pytest.mark.parametrize(("start", "timeout"), [("$", 0), ("+", 60_000)])
@pytest.mark.parametrize("fault", ["death", "handover", "migration"])
def test_an_xread_that_is_sent_again_skips_no_entry(fault, start, timeout):
    cluster = PlainCluster()
    reader, (primary, successor), slot = cluster.plain(), cluster.shards[2], key_slot(A.encode())
    assert reader("XADD", A, "MAXLEN", int(start == "$"), "1-0", "f", "v") == "1-0"
    reader.send("XREAD", "BLOCK", timeout, "STREAMS", A, start)
    cluster.run(100)
    cluster.entry.pause()
    if fault == "migration":
        successor = cluster.owner(C)
        cluster.ask(primary, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", successor.id)
    else:
        if fault == "death":
            primary.kill()
        cluster.ask(successor, "CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.run_until(lambda: successor.view.slot_owner[slot].is_myself, "the slot has a new owner")
    cluster.run(200)
    added = [[cluster.ask(successor, "XADD", A, "*", "f", "v"), ["f", "v"]] for _ in range(2)]
    cluster.entry.resume()
    assert reader.receive() == [[A, added]]


def test_an_xread_from_the_end_is_otherwise_as_on_one_server():
    cluster = PlainCluster(0)
    client = cluster.plain(1)
    client.pipeline("XADD s 1 f v", "SET text 1", "ACL SETUSER reader on nopass ~* +xread", "AUTH reader x")
    nothing, last, error = client.pipeline(
        *[f"XREAD BLOCK 50 STREAMS {rest}" for rest in ("s none $ 5", "none s $ +", "text $")]
    )
    assert (nothing, last, error[:9]) == (None, [["s", [["1-0", ["f", "v"]]]]], "WRONGTYPE")


def test_a_link_follows_a_primary_that_moves_before_it_times_out():
    cluster = PlainCluster(appendonly=True, appendfsync="always", cluster_node_timeout=15_000)
    client, owner = cluster.plain(), cluster.owner(A)
    assert client("SET", A, "value") == "OK" and owner is not cluster.entry
    owner.kill(loses_power=True)
    owner.host = "10.0.7.7"
    owner.start()
    cluster.run(3000)
    assert cluster.plain()("GET", A) == "value"

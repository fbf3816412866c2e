"""No command outlives its client, its entry or its user's permissions."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import home_slot, key_slot
from tests.sim.nodes.node import BUS_PORT, PORT
from tests.sim.plain.plain_cluster import A, B, PlainCluster, PlainConnection
from tests.sim.plain.raw_clients import all_replies, send
from tests.sim.single_shard.shard import CLOSED

# Each of these makes the writes of database 1 wait, and returns what ends the wait.


def no_primary(cluster):
    cluster.shards[1][0].kill()
    return lambda: None


def no_replica(cluster):
    cluster.shards[1][1].kill()
    return cluster.shards[1][1].start


def pause(cluster, mode="WRITE"):
    cluster.ask(cluster.home(1), "CLIENT", "PAUSE", 60_000, mode)
    return lambda: cluster.ask(cluster.home(1), "CLIENT", "UNPAUSE")


def full_pause(cluster):
    return pause(cluster, "ALL")


def failover(cluster):
    primary, replica = cluster.shards[1]
    cluster.connect(replica).send(("CLUSTER", "FAILOVER"))
    cluster.run_until(lambda: primary.server.pause.until_ms, "the primary pauses", every_ms=1)
    replica.pause()
    return replica.resume


def handoff(cluster):
    source, target, slot = cluster.home(1), cluster.owner(A), home_slot(1)
    cluster.connect(source).send(("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id))
    cluster.run_until(lambda: source.server.gates.paused_slots, "the slot is paused", every_ms=1)
    target.pause()
    return target.resume


def slow_link(cluster):
    cut = cluster.network.cut([cluster.entry.host], [cluster.home(1).host], PORT)
    return lambda: cluster.network.heal(cut)


@pytest.mark.parametrize("wait", [no_primary, no_replica, pause, full_pause, failover, handoff, slow_link])
def test_only_the_attempt_whose_client_stays_runs(wait):
    cluster = PlainCluster(
        appendonly=True, at_least_once_pops=True, cluster_durable_replicas=int(wait is no_replica)
    )
    calls = ["INCR n", "MULTI;INCR n;EXEC", "LPOP q", "BLPOP q 0;INCR n", "FLUSHALL", "INCR n;PING;INCR n"]
    patient, *hasty = [cluster.plain(1) for _ in range(len(calls) + 1)]
    assert cluster.plain(1, cluster.owner(B))("RPUSH", "q", "job") == 1
    cluster.run(50)
    end = wait(cluster)
    cluster.run(30)
    for client, lines in zip(hasty, calls, strict=True):
        send(client, lines)
    cluster.run(200)
    for client in hasty:
        client._client.socket.half_close()  # no reset helps the entry
    patient.send("INCR", "n")
    end()
    assert patient.receive() == 1
    cluster.run(300)
    assert patient.pipeline("GET n", "LLEN q") == ["1", 1]


@pytest.mark.parametrize("state", ["WATCH n", "CLIENT TRACKING ON"])
@pytest.mark.parametrize(("before_ms", "after_ms"), [(200, 0), (0, 1200)])
def test_a_link_with_state_waits_out_a_pause_but_ends_with_its_client(state, before_ms, after_ms):
    cluster = PlainCluster(0)
    hasty, patient, end = cluster.plain(1), cluster.plain(1), pause(cluster)
    for client in (hasty, patient):
        client.pipeline("HELLO 3", state)
        send(client, "MULTI;INCR n;EXEC", then_eof=client is hasty and not before_ms)
    cluster.run(before_ms + after_ms)
    hasty.close()
    end()
    assert [patient.receive() for _ in range(3)] == ["OK", "QUEUED", [1]]


def test_a_new_route_is_no_progress_for_a_command_on_a_slow_link():
    cluster = PlainCluster(0)
    client, end = cluster.plain(1), slow_link(cluster)
    client.send("INCR", "n")
    cluster.run(300)
    cluster.ask(cluster.entry, "CLUSTER", "DELSLOTS", 1)
    client.close()
    end()
    assert cluster.plain(1)("INCR", "n") == 1


def test_a_retry_on_a_new_upstream_does_not_excuse_a_late_eof():
    cluster = PlainCluster()
    successor = cluster.shards[1][1]
    ahead = cluster.plain(1)
    client = cluster.plain(1)
    end = slow_link(cluster)
    cluster.network.cut([cluster.entry.host], [successor.host], PORT)
    ahead.send("INCR", "other")  # this gets the NACK, so the next request is only skipped
    cluster.run(20)
    client.send("INCR", "n")
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run(300)
    end()
    upstreams = cluster.entry.server.plain_port.forwarding.pool.upstreams
    cluster.run_until(
        lambda: any(each.node.id == successor.id for each in upstreams), "it is retried", every_ms=1
    )
    client.close()
    cluster.run(20)
    cluster.network.heal()
    assert cluster.plain(1)("INCR", "n") == 1


def test_a_paused_write_waits_without_limit_and_holds_up_no_read():
    cluster = PlainCluster(0)
    writer, reader, end = cluster.plain(1), cluster.plain(1), pause(cluster)
    writer.send("INCR", "n")
    cluster.run(8000)
    assert reader("GET", "n") is None
    end()
    assert writer.receive() == 1


def test_an_evalsha_that_has_waited_finds_its_script_on_the_next_primary():
    cluster = PlainCluster()
    client = cluster.plain(1)
    call = "EVALSHA", client("SCRIPT", "LOAD", "return redis.call('INCR', 'n')"), 0
    assert client(*call) == 1
    end = handoff(cluster)
    client.send(*call)
    end()
    assert client.receive() == 2


def test_wait_survives_a_pause():
    cluster = PlainCluster()
    client = cluster.plain(1)
    client("SET", "k", 1)
    cluster.ask(cluster.home(1), "CLIENT", "PAUSE", 200)
    assert client("WAIT", 1, 0) == 1


@pytest.mark.parametrize("is_plain", [True, False])
def test_a_node_that_resumes_does_not_run_what_was_waiting_for_a_client_that_has_gone(is_plain):
    cluster = PlainCluster(0)
    owner = cluster.owner(A)
    node, client = (cluster.entry, cluster.plain()) if is_plain else (owner, PlainConnection(cluster, owner))
    cluster.ask(owner, "CLIENT", "PAUSE", 400, "WRITE")
    client.send("INCR", A)
    cluster.run(200)
    node.pause()
    client.close()
    cluster.run(300)
    node.resume()
    cluster.run(100)
    assert cluster.ask(owner, "GET", A) is None


@pytest.mark.parametrize("is_plain", [True, False])
def test_a_pop_that_blocks_after_the_eof_ends_its_client(is_plain):
    cluster = PlainCluster(0)
    owner = cluster.owner(A)
    client = cluster.plain() if is_plain else PlainConnection(cluster, owner)
    pops = f"RPUSH {A} 1;BLPOP {A} 0;BLPOP {A} 0;PING"
    if is_plain:
        send(client, pops, then_eof=True)
    else:  # the EOF finds commands left over
        reactor = owner.process.runtime.reactor
        connection = reactor.connections[client._client.socket.peer.stream.fileno()]
        connection.session.pending.extend(line.encode().split() for line in pops.split(";"))
        owner.server.context.run_later(connection.session)
        reactor.handle_eof(connection)
    assert all_replies(cluster, client) == [1, [A, "1"]]


@pytest.mark.parametrize("obstacle", ["new link", "moved slot", "open slot", "stalled entry"])
def test_a_client_that_half_closes_gets_all_its_replies(obstacle):
    cluster = PlainCluster(0, cluster_node_timeout=5000)
    client, source, target, slot = cluster.plain(), cluster.owner(A), cluster.home(1), key_slot(A.encode())
    if obstacle.endswith("slot"):
        cluster.network.cut([cluster.entry.host], [source.host, target.host], BUS_PORT)
        cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
        for node in (target, source) if obstacle == "moved slot" else ():
            cluster.ask(node, "CLUSTER", "SETSLOT", slot, "NODE", target.id)
    send(client, ";".join([f"INCR {A}"] * 40))
    if obstacle == "stalled entry":
        cluster.run_until(lambda: len(cluster.entry.server.blocked), "the entry has read", every_ms=1)
        cluster.entry.pause()
        cluster.scheduler.after(300, cluster.entry.resume)
    client._client.socket.half_close()
    assert all_replies(cluster, client) == list(range(1, 41))


def test_a_client_that_half_closes_gets_the_answer_of_all_nodes():
    cluster = PlainCluster(0)
    client = cluster.plain(1)
    send(client, "PUBSUB NUMPAT;INCR n", then_eof=True)
    assert all_replies(cluster, client) == [0, 1]


@pytest.mark.parametrize(("replicas", "replies"), [(0, [0, 1]), (5, [])])
def test_wait_ends_a_client_that_half_closes_only_if_it_blocks(replicas, replies):
    cluster = PlainCluster(0)
    client = cluster.plain(1)
    send(client, f"WAIT {replicas} 0;INCR n", then_eof=True)
    assert all_replies(cluster, client) == replies


def test_a_client_that_half_closes_is_served_up_to_the_command_that_waits():
    cluster = PlainCluster(0)
    client, end = cluster.plain(1), pause(cluster)
    send(client, "EXISTS n;INCR n;PING", then_eof=True)
    assert all_replies(cluster, client) == [0]
    end()
    assert cluster.plain(1)("INCR", "n") == 1


@pytest.mark.parametrize("ending", ["close", "half_close"])
def test_what_is_behind_a_held_reply_runs_as_on_the_client_port(ending):
    cluster = PlainCluster(cluster_durable_replicas=1)
    client, replica = cluster.plain(1), cluster.shards[1][1]
    client("INCR", "n")
    replica.pause()
    send(client, "INCR n;PING;INCR n")
    cluster.run(200)
    getattr(client._client.socket, ending)()
    cluster.run(50)
    replica.resume()
    cluster.run(400)
    assert cluster.plain(1)("GET", "n") == "3"


def test_a_pipeline_waits_once_for_an_outage_and_the_next_command_waits_again():
    cluster = PlainCluster(0, appendonly=True)
    client, owner = cluster.plain(), cluster.owner(A)
    owner.kill()
    send(client, ";".join([f"GET {A};INCR {B}"] * 50 + [f"GET {A}"]))
    cluster.run(9000)
    replies = client.drain()
    assert [str(each)[:11] for each in replies[::2]] == ["CLUSTERDOWN"] * 51
    assert replies[1::2] == list(range(1, 51))
    client.send("INCR", A)
    owner.start()
    assert client.receive() == 1


def test_a_hung_entry_takes_no_job_and_serves_again_when_it_resumes():
    cluster = PlainCluster(0)
    gone, staying, producer = cluster.plain(1), cluster.plain(1), cluster.plain(1, cluster.owner(A))
    for worker in (gone, staying):
        worker.send("BRPOP", "jobs", 0)
    cluster.run(100)
    cluster.entry.pause()
    gone.close()
    for pop in ("BRPOP jobs 0", "RPOP jobs"):
        send(cluster.plain(), f"SELECT 1;{pop}", then_eof=True)
    cluster.run(2500)
    producer("LPUSH", "jobs", 1, 2)
    end = slow_link(cluster)  # so that the primary hears it on the bus first
    cluster.entry.resume()
    cluster.run(400)
    end()
    assert staying.receive() == CLOSED
    assert cluster.plain(1)("LLEN", "jobs") == 2


@pytest.mark.parametrize(
    ("command", "is_paused"),
    [("BLPOP q 0", False), ("XREAD BLOCK 0 STREAMS s $", False), ("BLPOP q 0", True), ("LPOP q", True)],
)
@pytest.mark.parametrize("rules", [["resetkeys"], ["-get"], ["resetkeys", "~*"]])
def test_a_waiting_command_has_the_present_permissions_of_its_user(command, is_paused, rules):
    cluster = PlainCluster(0, at_least_once_pops=True)
    admin, worker = cluster.plain(1), cluster.plain(1)
    admin.pipeline("ACL SETUSER worker on nopass ~* +@all", "RPUSH q 1" if is_paused else "LLEN q")
    worker("AUTH", "worker", "any")
    if is_paused:
        cluster.ask(cluster.home(1), "CLIENT", "PAUSE", 400, "WRITE")
    send(worker, command)
    cluster.run(100)
    admin.pipeline(*[f"ACL SETUSER worker {rule}" for rule in rules], "RPUSH q 1", "XADD s 1 f v")
    if rules == ["resetkeys"]:
        assert worker.receive().startswith("NOPERM")
        assert admin("LLEN", "q") == 1 + is_paused
    else:
        assert worker.receive() in ("1", ["q", "1"], [["s", [["1-0", ["f", "v"]]]]])


@pytest.mark.parametrize("has_link", [False, True])
@pytest.mark.parametrize("has_job", [False, True])
def test_a_pop_that_the_eof_follows_at_once_takes_only_what_is_there(has_link, has_job):
    cluster = PlainCluster(0)
    worker, producer = cluster.plain(1), cluster.plain(1)
    worker.pipeline("BLPOP q 0.01" if has_link else "PING", "RPUSH q 1" if has_job else "LLEN q")
    cluster.home(1).pause()
    send(worker, "BLPOP q 0", then_eof=True)
    cluster.run(20)
    cluster.home(1).resume()
    cluster.run(100)
    assert producer.pipeline("RPUSH q 2", "LLEN q") == [1, 1]
    assert all_replies(cluster, worker) == [["q", "1"]] * has_job

"""Timeouts and limits on the plain port, and what is left behind."""

from shoal.node.server.clients.client_limits import MAX_UNSENT_BYTES
from shoal.node.server.plain.pipelines import MAX_REPLY_BYTES, MAX_REQUESTS
from shoal.node.server.plain.upstream_pool import IDLE_MS
from tests.sim.plain.plain_cluster import A, B, C, PlainCluster
from tests.sim.plain.raw_clients import take_nothing
from tests.sim.single_shard.shard import CLOSED


def test_the_limit_on_output_closes_the_client_and_not_the_link():
    cluster = PlainCluster(0)
    greedy, modest = cluster.plain(), cluster.plain()
    modest("SET", A, "x" * 200_000)
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "client-output-buffer-limit", "normal 100000 0 0")
    assert greedy("GET", A) == CLOSED
    assert modest("STRLEN", A) == 200_000
    assert cluster.owner(A).server.statistics.output_limit_disconnections == 0


def test_timeout_spares_a_waiting_client_and_its_link():
    cluster = PlainCluster(0, timeout=1)
    waiting, idle = cluster.plain(), cluster.plain()
    idle("GET", A)
    cluster.ask(cluster.owner(A), "CLIENT", "PAUSE", 4000, "WRITE")
    assert waiting("INCR", A) == 1
    assert not idle.is_open


def test_a_dead_shard_gives_an_error_in_the_end_and_delays_no_other():
    cluster = PlainCluster(0)
    stuck, other, worker = cluster.plain(), cluster.plain(), cluster.plain()
    cluster.owner(A).kill()
    cluster.run(50)
    stuck.send("INCR", A)
    worker.send("BLPOP", A, 1)
    assert other("INCR", B) == 1
    assert worker.receive() is None
    assert stuck.drain() == []
    assert stuck.receive().startswith("CLUSTERDOWN")
    assert stuck("DBSIZE").startswith("CLUSTERDOWN")


def test_no_link_outlives_its_use():
    cluster = PlainCluster(0)
    client = cluster.plain()
    client.pipeline(f"WATCH {A}", f"BLPOP {B} 0.01", "DBSIZE", "SUBSCRIBE news")
    assert sum(map(cluster.links_on, cluster.nodes)) == 6
    client.close()
    assert sum(map(cluster.links_on, cluster.nodes)) == 3
    cluster.run(2 * IDLE_MS + 2000)
    assert sum(map(cluster.links_on, cluster.nodes)) == 0
    assert cluster.plain()("INCR", A) == 1


def test_large_replies_do_not_pile_up_for_a_client_that_does_not_read():
    cluster, size = PlainCluster(0), 1 << 20
    client = cluster.plain()
    client("SETRANGE", A, size - 1, "x")
    (session,) = [each for each in cluster.entry.server.sessions.values() if each.is_on_plain_port]
    reactor, sizes = cluster.entry.process.runtime.reactor, []
    reactor.by_session[session.id].transmit = take_nothing
    cluster.entry.after_turn = lambda node: sizes.append(session.out_bytes)
    client._client.send(*[("GET", A)] * MAX_REQUESTS)
    cluster.run(300)
    assert MAX_UNSENT_BYTES < max(sizes) <= MAX_UNSENT_BYTES + MAX_REPLY_BYTES + size


def test_an_entry_opens_no_more_links_than_it_has_descriptors_for():
    cluster = PlainCluster(0)
    client = cluster.plain()
    client.pipeline(f"GET {A}", f"BLPOP {A} 0.01")
    cluster.ask(cluster.entry, "CONFIG", "SET", "maxclients", 2)
    assert client("GET", C).endswith("the entry has as many links as its maxclients allows")
    assert client("GET", A) is None


def test_a_wait_for_replicas_ends_with_its_client():
    cluster = PlainCluster(0)
    client = cluster.plain()
    client.send("WAIT", 1, 0)
    cluster.run(150)  # an earlier EOF may be the end of a pipeline
    assert sum(map(cluster.links_on, cluster.nodes)) == 3
    client.close()
    assert sum(map(cluster.links_on, cluster.nodes)) == 0


def test_the_code_is_loaded_when_the_port_opens():
    assert "plain_port" in vars(PlainCluster(0, cluster_plain_port=6380).entry.server)
    cluster = PlainCluster(0)
    assert "plain_port" not in vars(cluster.entry.server)
    cluster.ask(cluster.entry, "CONFIG", "SET", "cluster-plain-port", 6380)
    assert "plain_port" in vars(cluster.entry.server)

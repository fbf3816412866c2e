"""Timeouts and limits on the plain port, and what is left behind."""

from shoal.node.server.plain.link_pool import IDLE_MS
from tests.sim.plain.plain_cluster import A, B, PlainCluster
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

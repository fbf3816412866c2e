"""A node that stops loses none of the jobs that workers pop through its plain port."""

import pytest

from tests.sim.durable.durable_shard import SNAPSHOTS, shut_down
from tests.sim.nodes.node import PLAIN_PORT
from tests.sim.plain.plain_cluster import A, B, PlainCluster

JOBS = 200


def start(disk_latency_ms):
    """Return the cluster and its proxy node, which owns the key B but not A."""
    cluster = PlainCluster(replicas=0, **SNAPSHOTS)
    cluster.entry.storage.latency_ms = disk_latency_ms
    return cluster, cluster.entry


def work(client, commands, jobs):
    """Repeat the commands until the connection ends, and collect the job in each last reply."""

    def finish(replies):
        if len(replies) == len(commands):
            jobs.append(replies[-1][-1])
            client.exchange(commands, finish)

    client.exchange(commands, finish)


@pytest.mark.parametrize(
    "commands",
    [[("BLPOP", A, 0)], [("MULTI",), ("LPOP", A), ("EXEC",)], [("INCR", B), ("LPOP", A, 1)]],
    ids=["blocking", "transaction", "behind a write to the stopping node"],
)
def test_each_job_reaches_a_worker_or_stays_in_its_queue(commands):
    cluster, proxy = start(disk_latency_ms=2)
    cluster.ask(cluster.owner(A), "RPUSH", A, *range(JOBS))
    jobs = []
    for _ in range(5):
        work(cluster.connect(proxy, PLAIN_PORT), commands, jobs)
    cluster.run_until(lambda: len(jobs) > 10, "the workers are busy", every_ms=1)
    shut_down(cluster, proxy)
    cluster.run(50)
    left = cluster.ask(cluster.owner(A), "LRANGE", A, 0, -1)
    assert sorted(map(int, jobs + left)) == list(range(JOBS))


def test_a_waiting_pop_is_withdrawn_and_returns_when_the_shutdown_is_aborted():
    cluster, proxy = start(disk_latency_ms=100)
    worker = cluster.connect(proxy, PLAIN_PORT)
    worker.send(("BLPOP", A, 0))
    cluster.run(100)
    proxy.terminate()
    cluster.run_until(lambda: proxy.server.pause.shutdown_until_ms, "it pauses writes", every_ms=1)
    cluster.ask(cluster.owner(A), "RPUSH", A, "job")
    other = cluster.connect(proxy, PLAIN_PORT)
    other.send(("LLEN", A), ("INCR", B))
    cluster.run_until(lambda: other.replies, "the read is answered", every_ms=1)
    cluster.ask(proxy, "SHUTDOWN", "ABORT")
    cluster.run(500)
    assert (worker.replies, other.replies) == ([[A, "job"]], [1, 1])


def test_a_primary_that_hangs_does_not_keep_the_proxy_running():
    cluster = PlainCluster(replicas=0, cluster_node_timeout=600_000)
    cluster.connect(cluster.entry, PLAIN_PORT).send(("BLPOP", A, 0))
    cluster.run(100)
    cluster.owner(A).pause()
    shut_down(cluster, cluster.entry)

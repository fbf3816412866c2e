"""A client that waits for keys is redirected when its primary is replaced."""

from __future__ import annotations

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of

JOBS, STREAM = f"{tag_of(0)}jobs", f"{tag_of(0)}stream"
BLOCKING = [
    ("BLPOP", JOBS, 0),
    ("BLMOVE", JOBS, f"{tag_of(0)}done", "LEFT", "RIGHT", 0),
    ("BZPOPMIN", f"{tag_of(0)}ranks", 0),
    ("XREAD", "BLOCK", 0, "STREAMS", STREAM, "$"),
    ("XREADGROUP", "GROUP", "workers", "first", "BLOCK", 0, "STREAMS", STREAM, ">"),
]
DURABLE = {"appendonly": True, "cluster_durable_replicas": 1}


@pytest.mark.parametrize("directives", [{}, DURABLE], ids=["default", "durable"])
@pytest.mark.parametrize("option", [(), ("FORCE",), ("TAKEOVER",)], ids=str)
def test_a_worker_gets_moved_and_keeps_its_connection(option, directives):
    cluster = Cluster(0, (1, 1, 1), **directives)
    primary, replica = cluster.shards[0]
    cluster.ask(primary, "XGROUP", "CREATE", STREAM, "workers", "$", "MKSTREAM")
    workers = [cluster.connect(primary) for _ in BLOCKING]
    for worker, command in zip(workers, BLOCKING, strict=True):
        worker.send(command, ("PING",))
    cluster.run(100)
    cluster.ask(replica, "CLUSTER", "FAILOVER", *option)
    cluster.run_until(lambda: all(len(each.replies) == 2 for each in workers), "all workers have replies")
    moved = "MOVED 0 {}:{}".format(*replica.address)
    assert [list(map(str, each.replies)) for each in workers] == [[moved, "PONG"]] * len(BLOCKING)

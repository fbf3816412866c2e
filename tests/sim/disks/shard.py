"""A shard with an AOF, and a client that writes to it."""

from __future__ import annotations

from typing import Any

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node

KEY = tag_of(0)


def start(*replicas: int, **directives: Any) -> tuple[Any, ...]:
    """Return a cluster, followed by the nodes of its first shard. KEY has the value 0."""
    cluster = Cluster(1, replicas, **{"appendonly": True, **directives})
    cluster.run(1000)
    cluster.ask(cluster.nodes[0], "SET", KEY, 0)
    cluster.run(1200)
    return cluster, *cluster.shards[0]


def increment(cluster: Cluster, nodes: list[Node], duration_ms: int) -> list[Any]:
    """Send INCR to each node ten times a second. Return the replies so far, without redirects."""
    clients = [cluster.connect(node) for node in nodes]
    for _ in range(duration_ms // 100):
        for client in clients:
            client.send(("INCR", KEY))
        cluster.run(100)
    return [reply for client in clients for reply in client.replies if "MOVED" not in str(reply)]


def is_logged(cluster: Cluster, text: str) -> bool:
    return any(text in line for line in cluster.log)

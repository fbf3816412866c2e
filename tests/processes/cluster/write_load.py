"""A client that writes to a real cluster in the background, and records what was acknowledged."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count

import redis

from tests.processes.nodes import HOST, Node

DURABLE = "--cluster-durable-replicas", "1", "--appendonly", "yes", "--repl-diskless-sync-delay", "0"


@contextmanager
def writing(nodes: Sequence[Node]) -> Iterator[list[int]]:
    """Yields the keys of the acknowledged writes."""
    acknowledged: list[int] = []
    has_ended = threading.Event()

    def write() -> None:
        keys = count()
        while not has_ended.wait(0.02):
            with suppress(redis.RedisError, redis.RedisClusterException), connect(nodes) as client:
                while not has_ended.wait(0.005):
                    client.set(key := next(keys), key)
                    acknowledged.append(key)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield acknowledged
    finally:
        has_ended.set()
        thread.join()


def connect(nodes: Sequence[Node]) -> redis.RedisCluster:
    seeds = [redis.cluster.ClusterNode(HOST, node.port) for node in nodes]
    return redis.RedisCluster(startup_nodes=seeds, socket_timeout=5)

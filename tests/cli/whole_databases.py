"""A running cluster with whole databases, and clients of its plain port."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import redis

from shoal import Cluster
from tests.cli.conftest import HOST, client

KEYS = {f"key:{number}": str(number) for number in range(40)}


FILLED = [{**KEYS, "db": str(db)} for db in range(4)]


def plain(port: int, db: int = 1) -> redis.Redis:
    return client(f"{HOST}:{port}", db=db)


@pytest.fixture(scope="module")
def running() -> Iterator[Cluster]:
    with Cluster(plain=True, replicas=0, config={"cluster-node-timeout": 15_000}) as cluster:
        yield cluster


@pytest.fixture
def cluster(running: Cluster) -> Cluster:
    """Databases 0 to 3 have the same names with other values. 2, 1 and 3 live on the shards in order."""
    running.reset()
    for db in range(4):
        fill(running.plain_node.plain_port, db)
    return running


def fill(plain_port: int, db: int) -> None:
    pipeline = plain(plain_port, db).pipeline(transaction=False)
    for key, value in {**KEYS, "db": db}.items():
        pipeline.set(key, value)
    pipeline.execute()


def contents(cluster: Cluster) -> list[dict[str, str]]:
    clients = [plain(cluster.plain_node.plain_port, db) for db in range(4)]
    return [{key: each.get(key) for key in each.keys()} for each in clients]  # noqa: SIM118

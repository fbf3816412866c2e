"""Libraries that count clients, subscribers or keys see the whole cluster through any entry."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator

import pytest

import shoal
from tests.clients.packages import HERE, needs_javascript_client
from tests.processes.metrics import get
from tests.processes.operations.monitoring_tools import serving
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import EXPORTER, needs
from tests.support.ports import HOST, free_port

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def cluster() -> Iterator[shoal.Cluster]:
    with shoal.Cluster(replicas=0, plain=True, config={"cluster-node-timeout": 30_000}) as cluster:
        yield cluster


@needs_javascript_client("socket.io")
@pytest.mark.parametrize(
    ("application", "database"),
    [("socket.io", 0), ("sharded socket.io", 0), ("BullMQ", 1), ("socket.io", 1), ("sharded socket.io", 1)],
)
def test_three_instances_on_three_entries_see_each_other(
    cluster: shoal.Cluster, application: str, database: int
) -> None:
    urls = [f"redis://{HOST}:{node.plain_port}/{database}" for node in cluster.nodes]
    command = ["node", str(HERE / "js/entries.mjs"), application, *urls]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
    assert done.stdout == "[3,3,3]", done.stderr


@needs(EXPORTER)
def test_redis_exporter_counts_all_keys(cluster: shoal.Cluster) -> None:
    for database in range(4):
        with cluster.plain_client(database) as client:
            client.flushdb()
            for number in range(30):
                client.set(f"key{number}", 1)
    port = free_port()
    with serving(port, EXPORTER, f"-redis.addr={cluster.plain_url()}"):
        metrics = get(port, "/metrics")[1]
    assert re.findall(r'^redis_db_keys{db="db[0-3]"} (\d+)', metrics, re.MULTILINE) == ["30"] * 4
    assert 'redis_exporter_last_scrape_error{err=""} 0' in metrics

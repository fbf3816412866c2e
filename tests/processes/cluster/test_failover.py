"""Failover after the node timeout and by hand, with real processes and files. tests/sim has more cases."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import pytest

from tests.processes.mixed_cluster import accepts, follows, is_healthy, key_of, read, role
from tests.processes.nodes import PATIENT_MS, Node, quick_failovers, running_cluster, wait_until

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    """Three primaries and a replica of each."""
    options = ("--cluster-node-timeout", str(PATIENT_MS), "--cluster-fast-failover", "no")
    with running_cluster(tmp_path_factory.mktemp("cluster"), 3, 1, *options) as nodes:
        yield nodes


def shard_of(cluster: list[Node], index: int) -> tuple[Node, Node, str]:
    """The primary, its replica, and a key that has the value "before" on both.

    Each test takes its own shard, because voters refuse two quick failovers of the same one.
    """
    wait_until(lambda: all(map(is_healthy, cluster)), "all nodes are healthy")
    one, other = cluster[index::3]
    wait_until(lambda: follows(one, other) or follows(other, one), "the shard is whole")
    primary, replica = sorted((one, other), key=role)
    key = key_of(primary)
    primary.ask("SET", key, "before")
    wait_until(lambda: read(replica, key) == "before", "the replica has the write")
    return primary, replica, key


def test_manual_failover_replaces_a_running_primary(cluster: list[Node]) -> None:
    primary, replica, key = shard_of(cluster, 0)
    with quick_failovers(cluster):
        assert replica.ask("CLUSTER", "FAILOVER") == "OK"
        wait_until(lambda: role(replica) == "master", "the roles are exchanged")
    wait_until(partial(follows, primary, replica), "the old primary follows")
    wait_until(lambda: read(replica, key) == "before", "the data is served")
    wait_until(partial(accepts, replica, key, "after"), "writes are accepted")
    wait_until(lambda: read(primary, key) == "after", "and replicated")


def test_a_killed_primary_is_replaced_and_comes_back_as_a_replica(cluster: list[Node]) -> None:
    primary, replica, key = shard_of(cluster, 1)
    primary.ask("SAVE")
    primary.kill()
    wait_until(lambda: read(replica, key) == "before", "the replica still has the data")
    with quick_failovers(cluster):
        wait_until(partial(accepts, replica, key, "after"), "the replica takes over")
    assert role(replica) == "master"
    primary.start()
    assert "DB loaded from disk" in primary.log
    wait_until(partial(follows, primary, replica), "the old primary follows the new one")
    wait_until(lambda: read(primary, key) == "after", "it has what was written meanwhile")

"""Failover after a refused connection. The node timeout is so long that it cannot help."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.processes.mixed_cluster import accepts, follows, is_healthy, read, role, started
from tests.processes.nodes import SHOAL, Node, form_cluster, running_nodes, wait_until
from tests.support.peers import REDIS7_SERVER, VALKEY9_SERVER, needs

pytestmark = pytest.mark.processes
NEVER = ("--cluster-node-timeout", "3600000")
KEY = "b"
"""In a slot of the first primary."""


def wait_until_whole(nodes: list[Node]) -> None:
    def is_whole(node: Node) -> bool:
        view = node.ask("CLUSTER", "NODES")
        return is_healthy(node) and view.count("slave") == 1 and "disconnected" not in view

    wait_until(lambda: all(map(is_whole, nodes)), "all nodes reach each other")


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[Node]]:
    """Three primaries, and a replica of the first."""
    with running_nodes(tmp_path, 4, "--cluster-enabled", "yes", "--save", "3600 1", *NEVER) as nodes:
        form_cluster(nodes, primaries=3)
        wait_until_whole(nodes)
        yield nodes


def test_a_primary_is_replaced_each_time_it_is_killed(nodes: list[Node]) -> None:
    primary, *_, replica = nodes
    for count in range(1, 4):
        assert primary.ask("INCR", KEY) == count
        wait_until(lambda: read(replica, KEY) == str(count), "the replica has the write")  # noqa: B023
        if count == 2:
            primary.ask("SAVE")  # so that the replica has to save too
        primary.kill()
        wait_until(partial(accepts, replica, "{b}probe", ""), "the replica takes over")
        primary.start()
        primary, replica = replica, primary
        wait_until(partial(follows, replica, primary), "the old primary follows")
        wait_until_whole(nodes)


@pytest.mark.parametrize("lag", ["unsent", "held back"])
def test_a_replica_that_lacks_writes_lets_its_primary_restart(nodes: list[Node], lag: str) -> None:
    primary, *_, replica = nodes
    primary_id = primary.ask("CLUSTER", "MYID")
    if lag == "unsent":
        os.kill(replica.pid, signal.SIGSTOP)
        primary.ask("CLIENT", "KILL", "TYPE", "replica")
        primary.ask("SET", KEY, "last")
        primary.ask("SAVE")
        primary.kill()
        os.kill(replica.pid, signal.SIGCONT)
    else:
        replica.ask("CLIENT", "PAUSE", 3_600_000, "WRITE")
        primary.ask("SET", KEY, "last")
        primary.ask("SAVE")
        primary.kill()
    wait_until(lambda: "refuses connections" in replica.log, "the replica notices")
    wait_until(lambda: replica.ask("CLUSTER", "COUNT-FAILURE-REPORTS", primary_id) == 2, "the voters agree")
    replica.ask("CLIENT", "UNPAUSE")
    primary.start()
    wait_until_whole(nodes)
    assert role(primary) == "master"
    wait_until(lambda: read(replica, KEY) == "last", "the replica has the write")


def test_a_replica_that_is_shutting_down_does_not_take_over(nodes: list[Node]) -> None:
    primary, *_, replica = nodes
    primary_id = primary.ask("CLUSTER", "MYID")
    primary.ask("EVAL", "for n = 1, 5000 do redis.call('SET', '{b}' .. n, n) end", 1, KEY)
    wait_until(lambda: replica.ask("DBSIZE") == 5000, "the replica has the keys")
    replica.ask("CONFIG", "SET", "rdb-key-save-delay", 20_000)
    replica.process.terminate()
    wait_until(lambda: "Saving the final" in replica.log, "the snapshot begins")
    primary.kill()
    wait_until(lambda: "refuses connections" in replica.log, "the replica notices")
    wait_until(lambda: replica.ask("CLUSTER", "COUNT-FAILURE-REPORTS", primary_id) == 2, "the voters agree")
    assert "election" not in replica.log
    replica.ask("SHUTDOWN", "ABORT")
    wait_until(lambda: role(replica) == "master", "the replica takes over after all")


def test_a_change_of_listeners_or_links_causes_no_suspicion(nodes: list[Node]) -> None:
    for node in nodes:
        node.ask("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2", "cluster-secret", "s" * 32)
    wait_until_whole(nodes)
    assert not any("refuses connections" in node.log for node in nodes)
    nodes[0].kill()
    wait_until(lambda: role(nodes[3]) == "master", "the replica takes over")


@needs(REDIS7_SERVER, VALKEY9_SERVER)
@pytest.mark.parametrize("kind", [REDIS7_SERVER, VALKEY9_SERVER], ids=["redis7", "valkey9"])
def test_a_majority_of_shoal_primaries_is_enough(tmp_path: Path, kind: Path) -> None:
    with started(tmp_path, [(str(kind),)] * 2 + [SHOAL] * 4, *NEVER) as nodes:
        primary, voter, *_, replica = nodes
        for node in nodes[2:]:  # the primary does not say whether it has an AOF
            node.ask("CONFIG", "SET", "cluster-fast-failover", "yes")
        form_cluster(nodes, primaries=5)
        wait_until_whole(nodes)
        primary.kill()
        wait_until(partial(accepts, replica, "{06S}", ""), "the replica takes over")
        wait_until(lambda: "slave" not in voter.ask("CLUSTER", "NODES"), "the other server agrees")
        wait_until(lambda: voter.cluster_info()["cluster_state"] == "ok", "it serves")

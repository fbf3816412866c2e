"""Two manual failovers of one shard in quick succession."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.processes.nodes import Node, running_cluster, wait_until

pytestmark = pytest.mark.processes


def test_a_demoted_primary_can_fail_back_at_once(tmp_path: Path) -> None:
    with running_cluster(tmp_path, primaries=3, replicas=1) as nodes:
        primary, replica = nodes[0], nodes[3]
        hand_over(primary, replica)
        hand_over(replica, primary)


def hand_over(primary: Node, replica: Node) -> None:
    """Promote the replica and wait until both nodes know their new roles."""
    assert replica.ask("CLUSTER", "FAILOVER") == "OK"
    wait_until(lambda: replica.info("replication")["role"] == "master", "the replica is primary")
    successor = replica.ask("CLUSTER", "MYID")
    wait_until(lambda: len(replica.ask("CLUSTER", "REPLICAS", successor)) == 1, "it knows its replica")
    wait_until(lambda: primary.info("replication").get("master_link_status") == "up", "the old one follows")

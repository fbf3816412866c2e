"""`shoal create` and the containers' health check wait for the replicas. `add-node` checks a new one."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

from tests.cli.conftest import SHOAL_SERVER, ask, node_id, shoal

pytestmark = [pytest.mark.processes, pytest.mark.parametrize("server_program", [SHOAL_SERVER], indirect=True)]

HEALTH_CHECK = Path(__file__).resolve().parents[2] / "deploy" / "healthcheck.py"


def test_a_cluster_is_ready_only_when_its_replica_can_take_over(nodes, monkeypatch):
    health = runpy.run_path(str(HEALTH_CHECK))["main"]
    primary, replica = addresses = nodes.start(2, "--repl-diskless-sync-delay", "1000")
    create = ("create", *addresses, "--replicas", 1, "--yes", "--if-needed")
    with monkeypatch.context() as patch:
        patch.setattr("shoal.cli.commands.create.READY_TIMEOUT", 3)
        early = shoal(*create)
    assert early.status == 1 and "master_link_status down" in early.out
    assert health(["--cluster", *addresses]) == 1
    ask(primary, "CONFIG", "SET", "repl-diskless-sync-delay", 0)
    assert shoal(*create).status == 0
    assert all(node_id(replica) in str(ask(address, "CLUSTER", "SLOTS")) for address in addresses)
    assert health(["--cluster", *addresses]) == 0
    nodes.kill(int(replica.rpartition(":")[2]))
    assert health(["--cluster", *addresses]) == 0


def test_add_node_refuses_a_replica_without_the_durable_mode_of_its_shard(nodes):
    shard = nodes.start(2, "--cluster-durable-replicas", "1")
    assert shoal("create", *shard, "--replicas", 1, "--yes").status == 0
    (new,) = nodes.start(1)
    assert "has cluster-durable-replicas 0" in shoal("add-node", new, shard[0], "--replica").err
    assert node_id(shard[0]) not in str(ask(new, "CLUSTER", "NODES"))
    ask(shard[1], "CONFIG", "SET", "cluster-durable-replicas", 2)
    assert shoal("check", shard[0]).status == 1

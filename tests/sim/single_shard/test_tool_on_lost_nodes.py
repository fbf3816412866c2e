"""What `shoal` does and advises when a node has lost its disk."""

from __future__ import annotations

import re

import pytest

from shoal.cli.errors import CliError
from tests.sim.conditions.asking import run_line
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import run_tool
from tests.sim.single_shard.lost_nodes import LosingShard, key_count


def address(node: Node) -> str:
    return "{}:{}".format(*node.address)


def create(cluster: Cluster, *options: str) -> int:
    return run_tool(cluster, "create", *map(address, cluster.alive[1:]), "--yes", *options)[0]


def warnings(cluster: Cluster, *options: str) -> str:
    """Without --yes, the command replaces no node."""
    status, report = run_tool(cluster, "create", *map(address, cluster.alive[1:]), "--if-needed", *options)
    assert status == 0
    return "\n".join(report["warnings"])


def refusal(cluster: Cluster, *options: str) -> str:
    with pytest.raises((CliError, ExceptionGroup)) as caught:
        create(cluster, *options)
    error = caught.value
    while isinstance(error, ExceptionGroup):
        error = error.exceptions[0]
    text = "\n".join([str(error), *error.details])
    assert "FLUSHALL" not in text and "RESET" not in text
    return text


@pytest.mark.parametrize("witness", [False, True], ids=["replicas", "witness"])
@pytest.mark.parametrize("lost", [[0], [1], [2], [1, 2]], ids=str)
def test_create_if_needed_waits_for_the_empty_nodes(witness, lost) -> None:
    shard = LosingShard(witness=witness, cluster_durable_replicas=1)
    newcomers = [shard.wipe(shard.nodes[index]) for index in lost]
    assert create(shard, "--single-shard", "--if-needed") == 0
    assert all(key_count(node) or node.view.myself.is_witness for node in newcomers)


@pytest.mark.parametrize("lost", [0, 1])
def test_create_if_needed_gives_a_role_to_a_node_that_a_late_meet_has_reached(lost) -> None:
    shard = LosingShard(cluster_durable_replicas=1)
    new = shard.wipe(shard.nodes[lost])
    shard.ask(shard.nodes[2], "CLUSTER", "MEET", *new.address)
    assert create(shard, "--single-shard", "--if-needed") == 0
    assert new.view.myself.is_replica and key_count(new) == 1
    shard.run_until(shard.is_whole, "the lost id is forgotten")


def test_create_says_why_a_node_does_not_rejoin() -> None:
    shard = LosingShard()
    new = shard.wipe(shard.nodes[1], cluster_databases=2)
    assert f"{address(new)} refuses to rejoin: it needs cluster-databases 4" in warnings(shard)
    assert "is not empty" in refusal(shard, "--single-shard")


def test_create_and_check_advise_a_takeover_if_only_a_replica_is_left() -> None:
    shard = LosingShard()
    shard.wipe(shard.nodes[0]), shard.wipe(shard.nodes[1])
    (command,) = re.findall(r"^  (shoal .*)", refusal(shard, "--if-needed"), re.MULTILINE)
    status, report = run_tool(shard, "check")
    assert status == 1 and "CLUSTER FAILOVER TAKEOVER" in str(report["availability"])
    assert run_line(shard, command) == 0
    assert shard.nodes[2].view.myself.owns_slots and key_count(shard.nodes[2]) == 1


@pytest.mark.parametrize("witness", [False, True], ids=["replica", "witness"])
@pytest.mark.parametrize("delay_ms", range(110, 1800, 120))
def test_add_node_succeeds_at_any_stage_of_the_rejoin(witness, delay_ms) -> None:
    shard = LosingShard(delay_ms, witness=witness, cluster_durable_replicas=1)
    new = shard.wipe(shard.nodes[2])
    shard.run(delay_ms)
    role = () if witness else ("--replica",)
    assert run_tool(shard, "add-node", address(shard.primary), *role, first=new)[0] == 0
    shard.run_until(shard.is_whole, "the lost id is forgotten")


def test_a_node_that_del_node_has_removed_stays_out_even_without_its_files() -> None:
    shard = LosingShard()
    removed = shard.nodes[2]
    assert run_tool(shard, "del-node", removed.id)[0] == 0
    shard.run(5000)
    assert len(removed.view.nodes) == 1
    new = shard.wipe(removed)
    shard.run(5000)
    assert len(new.view.nodes) == 1


def test_the_advice_for_several_shards_works() -> None:
    cluster = Cluster(1, (1, 1, 1))
    seed, lost = cluster.shards[0]
    lost.kill()
    new = cluster.add_node(lost.host)
    cluster.run(2000)
    add, remove = (
        f"shoal add-node {address(new)} {address(seed)} --replica",
        f"del-node {address(seed)} {lost.id}",
    )
    text = warnings(cluster, "--replicas", "1")
    assert add in text and remove in text
    status, report = run_tool(cluster, "check")
    assert status == 0 and [remove in line and "is lost" in line for line in report["availability"]] == [True]
    assert run_tool(cluster, "add-node", address(seed), "--replica", first=new)[0] == 0
    assert run_tool(cluster, "del-node", lost.id)[0] == 0
    assert new.view.myself.primary.id == seed.id
    assert create(cluster, "--replicas", "1", "--if-needed") == 0
    assert run_tool(cluster, "check")[1]["availability"] == []

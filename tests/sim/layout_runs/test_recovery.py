"""Nodes are gone for good. `cluster-allow-data-loss` goes on without them, and so does `shoal fix`."""

from __future__ import annotations

import pytest

from shoal.cli.errors import CliError
from shoal.cluster.settings import IF_GONE, Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import obstacle, replica_of
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import run_tool

SLOTS = 0, 8000, 16000
FIX = "fix", "--fix-with-unreachable-primaries", "--yes"
PATIENCE_MS = 9000
"""An address counts for five seconds after it has left the seeds."""
both_cures = pytest.mark.parametrize("allows", [True, False], ids=["directive", "tool"])


def filled(layout: Layout, allows: bool, *, spares: int = 0, named: bool = False, **directives) -> Fleet:
    fleet = Fleet(0, 0, layout, cluster_allow_data_loss=allows, cluster_shared_state=True, **directives)
    for number in range(layout.nodes + spares):
        fleet.add(cluster_announce_hostname=f"pod-{number}" if named else "")
    fleet.settle()
    for slot in SLOTS:
        fleet.ask_all(fleet.owner_of(slot), [("SET", tag_of(slot), 1), ("WAIT", layout.replicas, 0)])
    return fleet


def replace(fleet: Fleet, nodes: list[Node], *, moves: bool = True) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        fleet.wipe(node, moves=moves)


def heal(fleet: Fleet, allows: bool, first: Node) -> None:
    if not allows:
        fleet.run(PATIENCE_MS)
        assert IF_GONE in fleet.info(first)["cluster_layout_obstacle"]
        assert run_tool(fleet, *FIX, first=first)[0] == 0
    fleet.settle()


def kept(fleet: Cluster) -> list[bool]:
    """Also shows that each shard takes writes."""
    return [fleet.ask(fleet.owner_of(slot), "INCR", tag_of(slot)) == 2 for slot in SLOTS]


@both_cures
@pytest.mark.parametrize("durable_replicas", [0, 1])
def test_a_lost_shard_starts_empty(allows, durable_replicas):
    fleet = filled(Layout(3, 1), allows, cluster_durable_replicas=durable_replicas)
    primary = fleet.owner_of(0)
    replace(fleet, [primary, replica_of(fleet, primary)], moves=bool(durable_replicas))
    heal(fleet, allows, primary)
    assert (fleet.shape(), kept(fleet)) == ([2, 2, 2], [False, True, True])


@both_cures
def test_most_shards_are_lost(allows):
    fleet = filled(Layout(3, 0), allows, named=True)
    first, second, third = map(fleet.owner_of, SLOTS)
    replace(fleet, [first, third])
    heal(fleet, allows, second)
    assert (fleet.slot_counts(), kept(fleet)) == ([5461, 5461, 5462], [False, True, False])


@both_cures
@pytest.mark.parametrize("role", ["primary", "replica"])
def test_the_last_node_of_a_durable_shard_keeps_its_keys(allows, role):
    fleet = filled(Layout(1, 2), allows, cluster_durable_replicas=1)
    last = fleet.owner_of(0) if role == "primary" else replica_of(fleet, fleet.owner_of(0))
    replace(fleet, [node for node in fleet.nodes if node is not last], moves=False)
    heal(fleet, allows, last)
    assert (fleet.shape(), kept(fleet)) == ([3], [True] * 3)


@both_cures
@pytest.mark.parametrize("layout", [Layout(1, 2), Layout(3, 0)], ids=str)
def test_new_nodes_that_have_joined_a_dead_cluster_start_afresh(allows, layout):
    fleet = filled(layout, allows, named=True)
    first, second, last = fleet.nodes
    second.kill()
    fleet.wipe(first, moves=True)
    fleet.run(1500)
    assert last.id in first.view.nodes
    last.kill()
    for node in (second, last):
        fleet.wipe(node, moves=True)
    heal(fleet, allows, second)
    assert (fleet.shape(), kept(fleet)) == ([1 + layout.replicas] * layout.shards, [False] * 3)


@both_cures
def test_a_primary_loses_its_volume_in_a_power_failure(allows):
    fleet = filled(Layout(1, 2), allows, named=True, appendonly=True)
    primary = fleet.owner_of(0)
    replica = replica_of(fleet, primary)
    fleet.run(3000)
    for node in fleet.nodes:
        node.kill(loses_power=True)
    primary.storage.erase()
    for node in fleet.nodes:
        node.start()
    heal(fleet, allows, replica)
    assert kept(fleet) == [True] * 3


@both_cures
def test_a_primary_is_lost_before_the_first_sync(allows):
    fleet = Fleet(0, 3, Layout(1, 2), cluster_allow_data_loss=allows, repl_diskless_sync_delay=5)
    fleet.run(1)
    fleet.run_until(lambda: all(node.view.desired_state for node in fleet.nodes), "the bootstrap", every_ms=1)
    (primary,) = (node for node in fleet.nodes if node.view.myself.owns_slots)
    replica = replica_of(fleet, primary)
    replace(fleet, [primary])
    if not allows:
        fleet.run(PATIENCE_MS)
        assert "has never synced" in str(run_tool(fleet, "why cluster", first=replica)[1])
    heal(fleet, allows, replica)
    assert (fleet.shape(), kept(fleet)) == ([3], [False] * 3)


def test_the_last_member_goes_before_it_admits_a_new_node():
    fleet = filled(Layout(1, 1), True)
    first, last = fleet.nodes
    fleet.wipe(first, moves=True)
    fleet.run(1)
    fleet.run_until(lambda: first.view.desired_state, "it wants to join", every_ms=1)
    assert len(first.view.nodes) == 1
    fleet.wipe(last, moves=True)
    assert fleet.settle().shape() == [2]


# What is no evidence


def test_a_minority_with_enough_spares_gives_up_nothing():
    fleet = filled(Layout(3, 0), True, spares=2)
    majority = [fleet.owner_of(slot) for slot in SLOTS[1:]]
    fleet.network.cut([node.host for node in majority], [n.host for n in fleet.nodes if n not in majority])
    fleet.run(PATIENCE_MS)
    assert not fleet.steps()


@pytest.mark.parametrize(("spares", "named"), [(0, False), (1, True)])
def test_a_node_that_nobody_has_replaced_is_awaited(spares, named):
    fleet = filled(Layout(3, 0), True, spares=spares, named=named, appendonly=True)
    primary = fleet.owner_of(0)
    primary.kill()
    fleet.run(PATIENCE_MS)
    fleet.restart(primary, moves=True)
    assert kept(fleet.settle()) == [True] * 3


@pytest.mark.parametrize(
    "veto", [("cluster-allow-data-loss", "no"), ("cluster-layout-paused", "yes")], ids=str
)
def test_one_member_can_prevent_it(veto):
    fleet = filled(Layout(3, 0), True)
    fleet.ask(fleet.owner_of(SLOTS[1]), "CONFIG", "SET", *veto)
    fleet.wipe(fleet.owner_of(0))
    fleet.run(PATIENCE_MS)
    assert not fleet.steps()


def test_a_primary_that_was_given_up_does_not_win_its_slots_back():
    fleet = filled(Layout(3, 0), True, appendonly=True)
    old = fleet.owner_of(0)
    old.kill()
    new = fleet.add()
    fleet.settle().restart(old)
    fleet.run(PATIENCE_MS)
    assert (fleet.owner_of(0), fleet.ask(old, "DBSIZE")) == (new, 1)


# A primary that restarts empty, while its replica is down


def without_the_last_copy(allows: bool) -> tuple[Fleet, Node, Node]:
    fleet = filled(Layout(1, 1), allows, spares=1, appendonly=True)
    primary = fleet.owner_of(0)
    replica = replica_of(fleet, primary)
    replica.kill()
    fleet.restart(primary, appendonly=False)
    fleet.run(PATIENCE_MS)
    return fleet, primary, replica


def test_an_empty_primary_waits_for_the_last_copy():
    fleet, primary, replica = without_the_last_copy(False)
    assert f"waits for its replica {replica.id}" in obstacle(fleet)
    assert fleet.info(primary)["cluster_state"] == "fail"
    fleet.restart(replica, moves=True)
    assert kept(fleet.settle()) == [True] * 3


@both_cures
def test_an_empty_primary_is_told_to_give_up(allows):
    fleet, primary, _ = without_the_last_copy(allows)
    fleet.add()
    heal(fleet, allows, primary)
    assert kept(fleet) == [False] * 3


# The tool, without a layout


def with_a_key() -> Cluster:
    cluster = Cluster(0, (1, 0), (1, 16383))
    cluster.ask_all(cluster.nodes[0], [("SET", tag_of(0), 1), ("WAIT", 1, 0)])
    return cluster


def test_the_tool_prefers_a_replica_to_empty_slots():
    cluster = with_a_key()
    primary, replica = cluster.shards[0]
    primary.kill()
    assert run_tool(cluster, *FIX, "--dry-run")[1]["repairs"] == []
    assert replica.view.myself.is_replica
    assert run_tool(cluster, *FIX)[0] == 0
    assert (cluster.owner_of(0), cluster.ask(replica, "DBSIZE")) == (replica, 1)


def test_the_tool_gives_away_no_slot_of_which_a_replica_has_keys():
    cluster = with_a_key()
    cluster.nodes[0].kill()
    for node in cluster.alive:
        cluster.ask(node, "CLUSTER", "DELSLOTS", 0)
    with pytest.raises(CliError, match="has keys of slots that have no owner"):
        run_tool(cluster, *FIX)


def test_a_durable_shard_recovers_although_its_primary_refuses_two_running_replicas():
    """The new node joins the shard first. Without a term, the primary lets neither replica link."""
    fleet = filled(
        Layout(1, 2), True, named=True, cluster_durable_replicas=1, appendonly=True, cluster_node_timeout=3000
    )
    primary = fleet.owner_of(0)
    lost = replica_of(fleet, primary)
    fleet.run(3000)
    for node in fleet.nodes:
        node.kill(loses_power=True)
    lost.storage.erase()
    for node in fleet.nodes:
        node.start()
    fleet.settle()
    assert kept(fleet) == [True, True, True]

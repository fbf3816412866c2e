"""Who changes the layout in force, and who does not."""

from __future__ import annotations

import hiredis
import pytest

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import NAME, SECRET, Fleet
from tests.sim.layout_runs.scenarios import LONG_MS, replica_of, three_shards
from tests.sim.nodes.cluster import Cluster

OLD, NEW = Layout(3, 0), Layout(3, 1)


@pytest.fixture
def fleet() -> Fleet:
    return Fleet(0, 3, OLD, appendonly=True).form()


def assert_in_force(fleet: Fleet, layout: Layout) -> None:
    fleet.run(3000)
    for node in fleet.form().nodes:
        assert fleet.info(node)["cluster_layout"] == str(layout)
        assert node.server.config.cluster_layout == layout


def test_config_set_on_one_member_reaches_all_and_outlasts_restarts_with_the_old_directive(fleet):
    fleet.nodes[2].kill()
    fleet.ask(fleet.nodes[0], "CONFIG", "SET", "cluster-layout", str(NEW))
    for node in fleet.nodes:
        fleet.restart(node)
    assert_in_force(fleet, NEW)


def test_a_restart_with_a_changed_directive_changes_it_once(fleet):
    fleet.restart(fleet.nodes[0], cluster_layout=NEW)
    assert_in_force(fleet, NEW)
    fleet.restart(fleet.nodes[1])
    assert_in_force(fleet, NEW)
    fleet.ask(fleet.nodes[1], "CONFIG", "SET", "cluster-layout", str(OLD))
    fleet.restart(fleet.nodes[0])
    assert_in_force(fleet, OLD)


def test_a_changed_directive_wins_over_the_versions_that_its_node_has_missed(fleet):
    fleet.nodes[0].kill()
    for replicas in (2, 3, 4):
        fleet.ask(fleet.nodes[1], "CONFIG", "SET", "cluster-layout", f"3 {replicas}")
    fleet.restart(fleet.nodes[0], cluster_layout=NEW)
    assert_in_force(fleet, NEW)


def test_an_empty_node_never_changes_it(fleet):
    spare = fleet.add(cluster_layout=Layout(1, 0))
    assert_in_force(fleet, OLD)
    fleet.restart(spare)
    assert_in_force(fleet, OLD)


def test_concurrent_changes_end_with_one_of_them(fleet):
    fleet.network.cut(fleet.hosts()[:1], fleet.hosts()[1:])
    for node, replicas in zip(fleet.nodes, (1, 2), strict=False):
        fleet.ask(node, "CONFIG", "SET", "cluster-layout", f"3 {replicas}")
    fleet.network.heal()
    assert fleet.form().nodes[2].view.desired_state.layout in (Layout(3, 1), Layout(3, 2))


def test_a_refused_config_set_changes_nothing():
    fleet = Fleet(0, 2, Layout(1, 1), cluster_single_shard=True).form()
    spec = fleet.nodes[0].view.desired_state
    with pytest.raises(hiredis.ReplyError, match="needs a cluster-layout of 1 shard"):
        fleet.ask(fleet.nodes[0], "CONFIG", "SET", "cluster-layout", "2 0")
    assert fleet.form().nodes[0].view.desired_state == spec


def test_a_cluster_that_was_created_by_hand_takes_the_directives_node_by_node():
    cluster = Cluster(0, (0, 0, 0), cluster_secret=(SECRET,))
    assert "cluster_id" not in cluster.ask(cluster.nodes[0], "CLUSTER", "INFO")
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "cluster-seeds", f"{NAME}:6379", "cluster-layout", str(OLD))
    cluster.run_until(
        lambda: len({node.view.desired_state for node in cluster.nodes}) == 1, "all have one spec"
    )
    assert cluster.nodes[0].view.desired_state.layout == OLD


def test_the_first_start_of_a_converted_member_with_the_directive_undoes_no_change():
    cluster = Cluster(0, (0, 0, 0), cluster_secret=(SECRET,))
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "cluster-layout", str(OLD))
    cluster.run(3000)
    cluster.ask(cluster.nodes[0], "CONFIG", "SET", "cluster-layout", str(NEW))
    for directive, in_force in ((OLD, NEW), (OLD, NEW), (Layout(3, 2), Layout(3, 2))):
        node.kill()
        node._directives["cluster_layout"] = directive
        node.start()
        cluster.run(6000)
        assert {each.view.desired_state.layout for each in cluster.nodes} == {in_force}


def test_a_node_that_has_never_met_a_primary_still_counts_its_shard_in_a_shrink():
    fleet = three_shards(cluster_require_full_coverage=False)
    primary = fleet.owner_of(0)
    replica = replica_of(fleet, primary)
    fleet.ask(replica, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    primary.kill()
    fleet.run(LONG_MS)
    newcomer = fleet.add()
    fleet.run(LONG_MS)
    owner = newcomer.view.slot_owner[0]
    assert (owner.id, owner.shard_id) == (primary.id, "")
    fleet.ask(newcomer, "CONFIG", "SET", "cluster-layout", "2 1")
    primary.start()
    assert fleet.settle().slot_counts() == [8192, 8192]

"""Later nodes, nodes that have moved, and nodes that must stay out."""

from __future__ import annotations

import pytest

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.cluster import tag_of

LONG_MS = 8000


def two_clusters() -> tuple[Fleet, list, list]:
    """They have the same directives and secret, and each has its own name server."""
    fleet = Fleet(0, 2, Layout(1, 1), appendonly=True).form()
    ours = list(fleet.nodes)
    fleet.resolve = lambda node, name: [each.host for each in fleet.alive if (each in ours) == (node in ours)]
    theirs = [fleet.add(), fleet.add()]
    fleet.run_until(lambda: all(node.view.state_ok for node in theirs), "the second cluster forms")
    return fleet, ours, theirs


def assert_apart(*groups: list) -> None:
    for group in groups:
        assert all(node.view.nodes.keys() == {each.id for each in group} for node in group)


def test_later_nodes_become_spares_even_if_they_could_found_a_cluster():
    fleet = Fleet(0, 2, Layout(1, 1)).form()
    spec, spares = fleet.nodes[0].view.desired_state, [fleet.add(), fleet.add(), fleet.add()]
    assert fleet.form().shape() == [2]
    assert all(node.view.desired_state == spec and node.view.myself.is_primary for node in spares)


def test_a_node_needs_only_the_seeds_and_the_secret_to_join():
    fleet = Fleet(0, 2, Layout(1, 1)).form()
    fleet.add(cluster_seeds=(f"{fleet.nodes[0].host}:6379",), cluster_layout=None)
    fleet.form()


@pytest.mark.smoke
@pytest.mark.parametrize("moves", [False, True])
def test_a_primary_that_loses_its_volume_is_replaced_and_joins_again(moves):
    fleet, key = Fleet(0, 6, Layout(3, 1)).form(), tag_of(0)
    primary = fleet.owner_of(0)
    fleet.ask_all(primary, [("SET", key, 1), ("WAIT", 1, 0)])
    fleet.wipe(primary, moves=moves)
    assert int(fleet.ask(fleet.form().owner_of(0), "GET", key)) == 1


def test_members_find_each_other_when_all_have_new_addresses():
    fleet = Fleet(0, 4, Layout(2, 1), appendonly=True).form()
    for node in fleet.nodes:
        node.kill()
    for node in fleet.nodes:
        fleet.restart(node, moves=True)
    assert fleet.form().shape() == [2, 2]
    assert all({peer.ip for peer in node.view.nodes.values()} == {*fleet.hosts()} for node in fleet.nodes)


def test_members_find_each_other_when_they_have_swapped_addresses():
    fleet = Fleet(0, 3, Layout(3, 0), appendonly=True).form()
    hosts = fleet.hosts()
    for node in fleet.nodes:
        node.kill()
    for node, host in zip(fleet.nodes, hosts[1:] + hosts[:1], strict=True):
        node.host = host
        fleet.restart(node)
    fleet.form()


@pytest.mark.smoke
def test_a_wrong_name_does_not_merge_two_clusters():
    fleet, ours, theirs = two_clusters()
    fleet.resolve = lambda node, name: fleet.hosts()
    for node in fleet.nodes:
        node.kill()
    for node in fleet.nodes:
        fleet.restart(node, moves=True)
    fleet.run(LONG_MS)
    assert_apart(ours, theirs)
    assert all(node.view.state_ok for node in fleet.nodes)


def test_an_empty_node_that_sees_two_clusters_joins_only_one():
    fleet, ours, theirs = two_clusters()
    fleet.resolve = lambda node, name: fleet.hosts()
    spare = fleet.add()
    fleet.run(LONG_MS)
    (ours if spare.view.desired_state == ours[0].view.desired_state else theirs).append(spare)
    assert_apart(ours, theirs)


def test_cluster_meet_does_not_merge_two_clusters():
    fleet, ours, theirs = two_clusters()
    fleet.ask(ours[0], "CLUSTER", "MEET", *theirs[0].address)
    fleet.run(LONG_MS)
    assert_apart(ours, theirs)


def test_a_node_with_functions_stays_out_and_keeps_them():
    fleet = Fleet(0, 2, Layout(1, 1)).form()
    members, library = list(fleet.nodes), "#!lua name=l\nredis.register_function('f', function() end)"
    node = fleet.add(cluster_seeds=())
    fleet.ask(node, "FUNCTION", "LOAD", library)
    fleet.ask(node, "CONFIG", "SET", "cluster-seeds", "shoal:6379")
    fleet.run(LONG_MS)
    assert_apart(members, [node])
    assert fleet.info(node)["cluster_founding_obstacle"] == "it has functions or indexes"
    fleet.ask(node, "FUNCTION", "FLUSH")
    fleet.form()


def test_a_forgotten_node_says_so_and_returns_after_the_ban():
    fleet = Fleet(0, 3, Layout(3, 0), cluster_blacklist_ttl=10).form()
    members, spare = list(fleet.nodes), fleet.add()
    fleet.form()
    for node in members:
        fleet.ask_all(node, [("CLUSTER", "FORGET", spare.id)])
    fleet.run(LONG_MS)
    assert_apart(members)
    assert "was forgotten, and returns" in fleet.info(spare)["cluster_layout_obstacle"]
    fleet.settle()


def test_a_soft_reset_takes_a_node_out_and_a_hard_one_lets_it_join_again():
    fleet = Fleet(0, 3, Layout(3, 0)).form()
    spare = fleet.add()
    fleet.form()
    fleet.ask(spare, "CLUSTER", "RESET", "SOFT")
    fleet.restart(spare)
    fleet.run(LONG_MS)
    assert_apart([spare])
    assert fleet.info(spare)["cluster_founding_obstacle"] == "it was sent CLUSTER RESET SOFT or CLUSTER LEAVE"
    fleet.ask(spare, "CLUSTER", "RESET", "HARD")
    fleet.form()

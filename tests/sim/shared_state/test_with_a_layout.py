"""Shared state in a cluster that bootstraps itself."""

from __future__ import annotations

import errno

import pytest

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.node import PORT
from tests.sim.shared_state.sharing import APP, LOAD, has_all, libraries_of, users_of


def test_a_change_waits_for_the_bootstrap():
    fleet = Fleet(0, 2, Layout(3, 0), cluster_shared_state=True, cluster_node_timeout=15_000)
    client = fleet.connect(fleet.nodes[0])
    client.send(APP, LOAD)
    fleet.run(500)
    fleet.add()
    fleet.form().run_until(lambda: len(client.replies) == 2, "it replies")
    assert client.replies == ["OK", "lib"]
    fleet.run_until(lambda: all(map(has_all, fleet.nodes)), "all nodes have both")


@pytest.mark.parametrize("seed", range(3))
def test_empty_nodes_join_although_the_password_and_a_library_are_shared(seed):
    fleet = Fleet(seed, 6, Layout(3, 1), cluster_shared_state=True).form()
    for node in fleet.nodes:
        fleet.ask(node, "CONFIG", "SET", "masterauth", "pw")
    primary = fleet.owner_of(0)
    lock = ("ACL", "SETUSER", "default", ">pw")
    assert fleet.ask_all(primary, [APP, LOAD, lock]) == ["OK", "lib", "OK"]
    primary.kill()
    fleet.run_until(fleet.is_settled, "a replica takes over")
    primary.storage.erase()
    fleet.restart(primary, masterauth="pw")
    newcomers = [primary, fleet.add(masterauth="pw")]
    fleet.run_until(lambda: fleet.have_met() and all(map(has_all, fleet.nodes)), "both join and have all")
    for node in newcomers:
        refused, _, result = fleet.ask_all(node, [("PING",), ("AUTH", "app", "secret"), ("FCALL", "lib", 0)])
        assert str(refused).startswith("NOAUTH") and result == 1


def test_a_client_of_an_empty_node_gets_no_rights_in_a_cluster_that_needs_a_password():
    fleet = Fleet(0, 3, Layout(3, 0), cluster_shared_state=True, masterauth="pw").form()
    fleet.ask(fleet.nodes[0], "ACL", "SETUSER", "default", ">pw")
    new = fleet.add(cluster_node_timeout=15_000)
    idle, changing = fleet.connect(new), fleet.connect(new)
    changing.send(APP)
    fleet.run(10_000)
    assert fleet.have_met() and not any(map(users_of, fleet.nodes))
    assert str(changing.replies[0]).startswith("NOPERM") and not idle.socket.is_open


@pytest.mark.parametrize("reset", ["HARD", "SOFT"])
def test_a_node_that_stays_out_of_the_cluster_takes_changes_by_itself(reset):
    fleet = Fleet(0, 4, Layout(3, 0), cluster_shared_state=True).form()
    spare = next(node for node in fleet.nodes if not node.view.myself.owns_slots)
    fleet.ask_all(fleet.owner_of(0), [APP, LOAD])
    fleet.ask(spare, "CLUSTER", "RESET", reset)
    assert fleet.ask_all(spare, [("ACL", "DELUSER", "app"), ("FUNCTION", "FLUSH")]) == [1, "OK"]
    assert not (users_of(spare) or libraries_of(spare))
    fleet.ask(spare, "CLUSTER", "RESET", "HARD")
    fleet.run_until(lambda: fleet.have_met() and all(map(has_all, fleet.nodes)), "it joins again")


@pytest.mark.parametrize("has_saved_cluster_id", [True, False])
def test_a_spare_that_cannot_save_while_it_joins_comes_back_after_a_crash(has_saved_cluster_id):
    fleet = Fleet(0, 3, Layout(3, 0), cluster_shared_state=True, appendonly=True).form()
    fleet.ask_all(fleet.owner_of(0), [APP, LOAD])
    spare = fleet.add()
    if has_saved_cluster_id:
        fleet.run_until(lambda: spare.nodes_conf.load().desired_state, "it finds the cluster", every_ms=1)
    spare.nodes_conf.error = OSError(errno.ENOSPC, "No space left on device")
    fleet.run(3000)
    spare.kill()
    spare.nodes_conf.error = None
    assert len(spare.nodes_conf.load().nodes) == 1
    spare.start()
    fleet.run_until(lambda: fleet.have_met() and has_all(spare), "it joins")


def test_a_node_that_has_left_does_not_load_the_libraries_of_the_cluster_again():
    fleet = Fleet(0, 4, Layout(3, 0), cluster_shared_state=True).form()
    spare = next(node for node in fleet.nodes if not node.view.myself.owns_slots)
    fleet.ask_all(fleet.owner_of(0), [APP, LOAD])
    fleet.ask(spare, "CLUSTER", "LEAVE")
    fleet.run_until(lambda: len(spare.view.nodes) == 1, "it leaves")
    fleet.restart(spare)
    fleet.run(1000)
    assert users_of(spare) == {"app"} and not libraries_of(spare)


def test_a_change_fails_if_its_node_leaves_the_cluster_first():
    fleet = Fleet(0, 3, Layout(2, 0), cluster_shared_state=True, cluster_node_timeout=5000).settle()
    (spare,) = [node for node in fleet.nodes if not node.view.myself.slot_count]
    fleet.network.cut([spare.host], fleet.hosts(), PORT)
    clients = [fleet.connect(spare), fleet.connect(spare)]
    for client in clients:
        client.send(APP)
    fleet.ask(spare, "CLUSTER", "LEAVE")
    fleet.run_until(lambda: all(client.replies for client in clients), "it replies")
    assert all("has left the cluster" in str(client.replies) for client in clients)

"""A node starts from an earlier copy of its folder. A peer with newer data leads, or keeps them aside."""

from __future__ import annotations

from copy import deepcopy

import pytest

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.test_record import DURABLE, KEY, final_value, kill, spares
from tests.sim.layout_runs.test_upkeep import LONG_MS, replica_of

MODES = {"durable": {"appendonly": True, **DURABLE}, "aof": {"appendonly": True}, "snapshots": {}}
in_each_mode = pytest.mark.parametrize("mode", MODES)


def start(mode, layout=None, spare=0):
    layout = layout or Layout(3, 1)
    fleet = Fleet(0, layout.nodes + spare, layout, **MODES[mode]).settle()
    fleet.ask(fleet.owner_of(0), "SET", f"{KEY}expires", 1, "PX", 2000)
    write(fleet, "old")
    return fleet, fleet.owner_of(0), replica_of(fleet, fleet.owner_of(0))


def write(fleet, value):
    assert fleet.ask(fleet.owner_of(0), "SET", KEY, value) == "OK"
    fleet.run(1200)
    for node in fleet.alive:
        fleet.ask(node, "SAVE")


def copy_volume(node):
    """Returns a function that puts the copy back."""
    files = deepcopy(node.storage.files)

    def put_back():
        node.storage.files = files
        node.storage.write_back()

    return put_back


def restart_all(fleet, put_back, *, but=None):
    kill(*fleet.alive)
    put_back()
    for node in fleet.nodes:
        if node is not but:
            fleet.restart(node)


def fail_over(fleet, replica):
    fleet.ask(replica, "CLUSTER", "FAILOVER")
    assert fleet.settle().owner_of(0) is replica


def kept(fleet):
    return [file for node in fleet.nodes for name, file in node.storage.files.items() if "kept" in name]


@in_each_mode
@pytest.mark.parametrize("delay_ms", [0, LONG_MS])
def test_a_primary_yields_to_its_replica(mode, delay_ms):
    fleet, primary, replica = start(mode)
    put_back = copy_volume(primary)
    write(fleet, "new")
    restart_all(fleet, put_back, but=replica)
    fleet.run(delay_ms)
    assert final_value(fleet, replica) == "new" and not kept(fleet)


@in_each_mode
def test_a_restart_from_current_files_changes_nothing(mode):
    fleet, primary, _ = start(mode)
    for value in "ab":
        write(fleet, value)
        restart_all(fleet, lambda: None)
        assert final_value(fleet) == value and fleet.owner_of(0) is primary and not kept(fleet)


def test_an_elected_replica_yields_to_the_former_primary():
    fleet, primary, replica = start("durable")
    put_back = copy_volume(replica)
    write(fleet, "new")
    restart_all(fleet, put_back, but=primary)
    fleet.run(LONG_MS)
    assert replica.view.myself.is_primary and final_value(fleet, primary) == "new"


@in_each_mode
def test_a_peer_that_comes_too_late_keeps_its_data_aside(mode):
    fleet, primary, replica = start(mode, spare=1)
    put_back = copy_volume(primary)
    write(fleet, "overwritten")
    restart_all(fleet, put_back, but=replica)
    write(fleet.settle(), "new")
    assert final_value(fleet, replica) == "new"
    assert [b"overwritten" in file.data for file in kept(fleet)] == [True]


@in_each_mode
@pytest.mark.parametrize("layout", [Layout(3, 1), Layout(1, 2)], ids=str)
def test_a_primary_whose_files_call_it_a_replica_is_replaced(mode, layout):
    fleet, _, replica = start(mode, layout)
    put_back = copy_volume(replica)
    fail_over(fleet, replica)
    write(fleet, "new")
    restart_all(fleet, put_back)
    assert final_value(fleet) == "new"


@in_each_mode
def test_a_primary_whose_files_call_it_a_spare_is_replaced(mode):
    fleet, _, replica = start(mode, spare=1)
    (spare,) = spares(fleet)
    put_back = copy_volume(spare)
    fleet.nodes.remove(*kill(replica))
    fail_over(fleet.settle(), spare)
    write(fleet, "new")
    restart_all(fleet, put_back)
    assert final_value(fleet) == "new"


@in_each_mode
@pytest.mark.parametrize("shards", [2, 4])
def test_volumes_from_before_a_change_of_the_layout(mode, shards):
    fleet, *_ = start(mode, spare=2)
    put_back = {node: copy_volume(node) for node in fleet.nodes}
    fleet.set_layout(Layout(shards, 1))
    write(fleet.settle(), "new")
    restart_all(fleet, put_back[fleet.owner_of(0)])
    assert final_value(fleet) == "new"


def test_a_primary_yields_to_no_stranger():
    fleet, primary, replica = start("aof")
    restart_all(fleet, lambda: None)
    claim = "REPLCONF", "set-cluster-node-id", replica.id, "capa", "stamp=99-1"
    assert "cluster-secret" in str(fleet.settle().ask_all(primary, [claim, ("PSYNC", "?", -1)])[1])
    assert fleet.ask(primary, "GET", KEY) == "old"

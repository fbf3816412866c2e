"""A node starts from an earlier copy of its folder. A peer with newer data leads, or keeps them aside."""

from __future__ import annotations

import pytest

from shoal.cluster.settings import Layout
from tests.sim.durable.durable_shard import cut_replication, send
from tests.sim.layout_runs.old_volumes import (
    MODES,
    copy_volume,
    load_slowly,
    restart_all,
    start,
    without_a_free_name,
    write,
)
from tests.sim.layout_runs.scenarios import KEY, LONG_MS, final_value, kill, spares
from tests.sim.nodes.tool import run_tool

in_each_mode = pytest.mark.parametrize("mode", MODES)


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
    fleet, primary, replica = start(mode, spare=1, cluster_blacklist_ttl=5)
    put_back = copy_volume(primary)
    write(fleet, "overwritten")
    restart_all(fleet, put_back, but=replica)
    write(fleet.settle(), "new")
    assert final_value(fleet, replica) == "new"
    assert [b"overwritten" in file.data for file in kept(fleet)] == [True]


@in_each_mode
@pytest.mark.parametrize("layout", [Layout(3, 1), Layout(1, 2), Layout(1, 1)], ids=str)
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


@pytest.mark.parametrize("newest", [0, 1])
def test_the_replica_with_the_newest_data_takes_over(newest):
    fleet, primary, _ = start("aof", Layout(1, 2))
    older = [node for node in fleet.nodes if node is not primary][1 - newest]
    put_back = copy_volume(primary)
    write(fleet, "newer")
    put_back_too = copy_volume(older)
    write(fleet, "newest")
    restart_all(fleet, lambda: (put_back(), put_back_too()))
    assert final_value(fleet) == "newest" and not kept(fleet)


@pytest.mark.parametrize("newest", [0, 1])
def test_a_repair_promotes_the_replica_with_the_newest_data(newest):
    fleet, primary, _ = start("aof", Layout(1, 2))
    put_back = copy_volume([node for node in fleet.nodes if node is not primary][1 - newest])
    write(fleet, "new")
    for node in fleet.nodes:
        node._directives["cluster_replica_no_failover"] = True
    restart_all(fleet, put_back, but=primary)
    fleet.run(LONG_MS)
    run_tool(fleet, "fix", "--yes", "--fix-with-unreachable-primaries")
    fleet.add()
    assert final_value(fleet) == "new"


def test_a_shared_library_is_no_write_that_ends_the_yielding():
    fleet, primary, replica = start("aof", cluster_shared_state=True)
    put_back = copy_volume(primary)
    fleet.ask(primary, "FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f', function() end)")
    write(fleet, "new")
    restart_all(fleet, put_back, but=replica)
    fleet.run(3000)
    assert final_value(fleet, replica) == "new"


@pytest.mark.parametrize("moves", [False, True])
def test_a_whole_shard_goes_back_to_before_its_primary_was_replaced(moves):
    fleet, primary, replica = start("aof", cluster_blacklist_ttl=3)
    put_back = copy_volume(primary), copy_volume(replica)
    fleet.wipe(primary)
    write(fleet.settle(), "new")
    for node, each in zip(kill(primary, replica), put_back, strict=True):
        each()
        fleet.restart(node, moves=moves)
    assert final_value(fleet) == "old"


def test_a_primary_yields_to_a_replica_that_its_files_do_not_know():
    fleet, primary, replica = start("aof", Layout(1, 1))
    put_back = copy_volume(primary)
    fleet.wipe(replica)
    write(fleet.settle(), "new")
    restart_all(fleet, put_back)
    assert final_value(fleet) == "new"


def test_a_primary_does_not_wait_for_a_replica_that_is_down_before_it_yields():
    fleet, primary, replica = start("snapshots", Layout(1, 2))
    kill(replica)
    fleet.ask(primary, "SET", KEY, "new")
    fleet.run(200)
    fleet.restart(primary)
    fleet.run(3000)
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) == "new"


def test_a_shard_whose_keys_were_deleted_takes_a_spare():
    fleet, primary, replica = start("aof", spare=1)
    fleet.ask(primary, "FLUSHALL")
    kill(replica)
    assert final_value(fleet, primary) is None


def test_a_replica_that_was_replaced_beats_the_spare_that_has_copied_the_old_data():
    fleet, primary, replica = start("aof", spare=1, cluster_blacklist_ttl=3)
    put_back = copy_volume(primary)
    write(fleet, "new")
    restart_all(fleet, put_back, but=replica)
    assert final_value(fleet.settle(), replica) == "new"


def test_a_successor_that_has_lagged_does_not_overwrite_a_replica_that_was_away():
    fleet, primary, lagging = start("aof", Layout(1, 2))
    (away,) = set(fleet.nodes) - {primary, lagging}
    put_back = copy_volume(primary)
    write(fleet, "newer")
    cut_replication(fleet, primary, lagging)
    fleet.ask(primary, "SET", KEY, "newest")
    fleet.run(300)
    kill(primary, away)
    fleet.ask(lagging, "CLIENT", "KILL", "TYPE", "master")
    fleet.network.heal()
    put_back()
    fleet.restart(primary)
    fleet.run(LONG_MS)
    assert final_value(fleet, away) == "newer"
    assert [b"newest" in file.data for file in kept(fleet)] == [True]


def test_newer_data_are_not_overwritten_for_lack_of_a_free_name():
    fleet, replica = without_a_free_name()
    assert fleet.ask_all(replica, [("READONLY",), ("GET", KEY)])[1] == "second"
    fleet.ask(replica, "CONFIG", "SET", "replica-kept-copies", 2)
    assert final_value(fleet) == "new" and len(kept(fleet)) == 2


def test_unconfirmed_writes_are_not_kept_aside():
    fleet, *_ = start("durable", Layout(1, 2))
    for value in "abc":
        primary = fleet.owner_of(0)
        fleet.ask(primary, "SET", KEY, value)
        replicas = [node for node in fleet.nodes if node is not primary]
        for node in replicas:
            node.pause()
        client = send(fleet, primary, ("SET", KEY, "unconfirmed"))
        fleet.run(100)
        restart_all(fleet, lambda: None, but=primary)
        fleet.run(LONG_MS)
        assert fleet.owner_of(0) in replicas and not client.replies
        assert final_value(fleet, primary) == value and not kept(fleet)


def test_all_writes_count_again_after_durable_mode():
    fleet, primary, replica = start("durable", Layout(1, 1))
    for node in fleet.nodes:
        node._directives["cluster_durable_replicas"] = 0
        fleet.ask(node, "CONFIG", "SET", "cluster-durable-replicas", 0)
    write(fleet.settle(), "old")
    put_back = copy_volume(primary)
    write(fleet, "overwritten")
    restart_all(fleet, put_back, but=replica)
    fleet.run(LONG_MS)
    write(fleet, "new")
    assert final_value(fleet, replica) == "new" and kept(fleet)


@pytest.mark.parametrize("mode", ["aof", "snapshots"])
@pytest.mark.parametrize("fails_back", [False, True])
def test_a_former_primary_keeps_the_writes_that_it_took_on_an_old_volume(mode, fails_back):
    fleet, former, successor = start(mode, Layout(1, 1))
    put_back = copy_volume(former)
    fail_over(fleet, successor)
    if fails_back:
        fleet.run(LONG_MS)
        fail_over(fleet, former)
    write(fleet, "new")
    restart_all(fleet, put_back, but=successor)
    fleet.run(LONG_MS)
    write(fleet, "overwritten")
    assert final_value(fleet, former, successor) == "new"
    assert [b"overwritten" in file.data for file in kept(fleet)] == [True]


def test_an_index_from_another_shard_is_no_write_that_ends_the_yielding():
    fleet, primary, replica = start("aof", Layout(2, 1))
    put_back = copy_volume(primary)
    fleet.ask(primary, "FT.CREATE", "index", "SCHEMA", "title", "TEXT")
    write(fleet, "new")
    restart_all(fleet, put_back, but=replica)
    fleet.run(LONG_MS)
    assert fleet.ask(primary, "FT._LIST") == ["index"] and final_value(fleet, replica) == "new"


@pytest.mark.parametrize("mode", ["aof", "snapshots"])
@pytest.mark.parametrize("layout", [Layout(3, 1), Layout(1, 1)], ids=str)
def test_a_primary_takes_no_write_while_its_replica_loads(mode, layout):
    fleet, primary, replica = start(mode, layout)
    put_back = copy_volume(primary)
    write(fleet, "new")
    restart_all(fleet, put_back, but=replica)
    load_slowly(fleet, replica)
    fleet.run(LONG_MS)
    replica.server.config.key_load_delay = 0
    for _ in range(30):
        send(fleet, primary, ("SET", f"{KEY}other", 1))
    assert final_value(fleet) == "new" and not kept(fleet)


@pytest.mark.parametrize("fault", ["hangs", "keeps crashing"])
def test_a_primary_does_not_wait_for_a_replica_that_cannot_load(fault):
    fleet, primary, replica = start("aof", Layout(1, 1))
    restart_all(fleet, lambda: None, but=replica)
    load_slowly(fleet, replica)
    fleet.run(LONG_MS)
    assert not primary.view.state_ok
    for _ in range(3):
        replica.pause() if fault == "hangs" else load_slowly(fleet, replica)
        fleet.run(1000)
    assert fleet.ask(primary, "GET", KEY) == "old"

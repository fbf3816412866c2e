"""A primary returns with its keys, after all its slots have gone to other shards."""

from __future__ import annotations

from shoal.cluster.settings import Layout
from tests.sim.failover.restarts import kept_key_counts
from tests.sim.layout_runs.scenarios import (
    LONG_MS,
    drain_without_primary,
    give_up_shard,
    replica_of,
    three_shards,
    without_successor,
)
from tests.sim.nodes.cluster import tag_of


def test_it_follows_its_successor_and_so_drops_its_keys():
    fleet = three_shards()
    primary, _ = drain_without_primary(fleet)
    fleet.restart(primary)
    assert fleet.settle().ask(primary, "DBSIZE") == 0
    fleet.set_layout(Layout(3, 1))
    assert fleet.settle().shape() == [2, 2, 2]


def test_without_a_successor_it_stays_out_until_it_is_flushed():
    fleet = three_shards()
    primary = without_successor(fleet)
    assert primary.id not in fleet.owner_of(0).view.nodes
    assert "FLUSHALL" in fleet.info(primary)["cluster_layout_obstacle"]
    assert fleet.ask(primary, "DBSIZE") == 1
    fleet.ask(primary, "FLUSHALL")
    fleet.add()
    fleet.set_layout(Layout(2, 1))
    fleet.settle().set_layout(Layout(3, 1))
    assert fleet.settle().shape() == [2, 2, 2]


def test_it_deletes_its_keys_and_rejoins_even_if_its_drained_successor_is_gone():
    fleet = three_shards()
    primary, successor = drain_without_primary(fleet)
    successor.kill()
    fleet.restart(primary)
    fleet.run(2 * LONG_MS)
    assert primary.id in fleet.owner_of(0).view.nodes
    assert fleet.ask(primary, "DBSIZE") == 0
    assert not kept_key_counts(primary)


def test_its_replica_does_not_bring_it_back():
    fleet = three_shards()
    replica, primary = give_up_shard(fleet)
    primary.start()
    replica.start()
    fleet.run(3 * LONG_MS)
    assert len(fleet.owner_of(0).view.nodes) == 4
    assert "as long as its primary does" in fleet.info(replica)["cluster_layout_obstacle"]
    fleet.ask(primary, "FLUSHALL")
    fleet.run_until(lambda: len(fleet.owner_of(0).view.nodes) == 6, "both rejoin")


def test_an_operator_can_bring_it_back_with_its_keys():
    fleet = three_shards()
    primary = without_successor(fleet)
    fleet.ask(fleet.owner_of(0), "CLUSTER", "MEET", *primary.address)
    fleet.run_until(fleet.have_met, "it is a member")
    assert (fleet.ask(primary, "DBSIZE"), list(primary.view.importing)) == (1, [0])


def test_it_follows_its_successor_before_it_is_forgotten():
    fleet = three_shards()
    primary = fleet.owner_of(0)
    successor = replica_of(fleet, primary)
    fleet.ask_all(primary, [("SET", tag_of(0), "value"), ("WAIT", 1, 0)])
    primary.kill()
    fleet.run(LONG_MS)
    fleet.ask(successor, "CONFIG", "SET", "cluster-layout", "2 1")
    fleet.run_until(lambda: not successor.view.myself.slot_count, "the shard is drained", every_ms=20)
    fleet.ask(successor, "CONFIG", "SET", "cluster-layout-paused", "yes")
    fleet.restart(primary)
    fleet.run(LONG_MS)
    assert primary.id in successor.view.nodes
    assert (fleet.ask(primary, "DBSIZE"), primary.view.importing) == (0, {})


def test_it_follows_a_successor_that_was_a_spare():
    fleet = three_shards(1)
    primary = fleet.owner_of(0)
    fleet.ask_all(primary, [("SET", tag_of(0), "value"), ("WAIT", 1, 0)])
    primary.kill()
    fleet.ask(replica_of(fleet.settle(), fleet.owner_of(0)), "CLUSTER", "FAILOVER")
    fleet.settle().restart(primary)
    assert sorted(fleet.settle().shape()) == [2, 2, 3]

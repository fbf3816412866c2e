"""After any restarts and replacements, and some rest, a cluster survives the loss of one zone of three."""

from __future__ import annotations

from itertools import cycle, islice

import pytest

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import LONG_MS, replica_of
from tests.sim.layout_runs.writers import Writers
from tests.sim.nodes.node import Node


def in_zones(layout: Layout, seed: int = 0, spares: int = 0, **directives) -> Fleet:
    fleet = Fleet(seed, 0, layout, appendonly=True, cluster_blacklist_ttl=3, **directives)
    for zone in islice(cycle("abc"), layout.nodes + spares):
        fleet.add(availability_zone=zone)
    return fleet.settle()


def zone_of(node: Node) -> str:
    return node.view.myself.zone


def shard_zones(fleet: Fleet) -> list[str]:
    primaries = [node.view.myself for node in fleet.alive if node.view.myself.owns_slots]
    return sorted(node.zone + "".join(sorted(each.zone for each in node.replicas)) for node in primaries)


def disturb(fleet: Fleet) -> None:
    """One node of each shard goes. They return in any order, most of them empty."""
    shards = {node.view.myself.shard_id: node for node in fleet.rng.sample(fleet.nodes, len(fleet.nodes))}
    nodes = list(shards.values())[: 1 if len(fleet.shape()) < 3 else None]
    for node in nodes:
        node.kill()
        fleet.run(2500)
    for node in fleet.rng.sample(nodes, len(nodes)):
        fleet.rng.choice([fleet.wipe, fleet.wipe, fleet.restart])(node)
        fleet.run(1500)


@pytest.mark.parametrize(
    ("layout", "durable_replicas", "spares", "seed"),
    [(Layout(3, 1), 0, 0, 0), (Layout(4, 1), 0, 0, 0), (Layout(2, 1), 0, 0, 0), (Layout(1, 2), 1, 1, 0)],
    ids=str,
)
def test_the_loss_of_any_zone_leaves_all_slots_served(layout, durable_replicas, spares, seed):
    fleet = in_zones(layout, seed, spares, cluster_durable_replicas=durable_replicas)
    writers = Writers(fleet)
    disturb(fleet)
    for zone in fleet.rng.sample("abc", 3):
        lost = [node for node in fleet.settle().nodes if zone_of(node) == zone]
        for node in lost:
            node.kill()
        fleet.run_until(fleet.is_settled, f"all slots are served without zone {zone}")
        for node in lost:
            fleet.restart(node)
    fleet.settle()
    writers.check(is_durable=bool(durable_replicas))


def test_the_primaries_spread_again_once_the_layout_is_not_paused():
    fleet = in_zones(Layout(3, 1))
    before, primary = shard_zones(fleet), fleet.owner_of(0)
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "yes")
    fleet.ask(replica_of(fleet, primary), "CLUSTER", "FAILOVER")
    fleet.run(LONG_MS)
    assert shard_zones(fleet) != before
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "no")
    assert (shard_zones(fleet.settle()), len(fleet.steps())) == (before, 1)


def test_durable_shards_exchange_replicas_without_a_spare():
    fleet = in_zones(Layout(2, 2), cluster_durable_replicas=1)
    writers = Writers(fleet)
    nodes = sorted(fleet.nodes, key=lambda node: node.view.myself.shard_id)
    for node, zone in zip(nodes, "aabbcc", strict=True):
        fleet.ask(node, "CONFIG", "SET", "availability-zone", zone)
    assert [set(zones) for zones in shard_zones(fleet.settle())] == [set("abc")] * 2
    writers.check(is_durable=True)

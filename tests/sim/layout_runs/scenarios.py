"""Set-ups and steps that the tests of self-managing clusters share."""

from __future__ import annotations

from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import slots_of
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import Node

LONG_MS = 6000
KEY = tag_of(0)
DURABLE = {"cluster_durable_replicas": 1, "appendfsync": "always"}


def three_shards(spares: int = 0, **directives) -> Fleet:
    return Fleet(0, 6 + spares, Layout(3, 1), appendonly=True, cluster_blacklist_ttl=3, **directives).settle()


def replica_of(fleet: Fleet, primary: Node) -> Node:
    return next(
        node
        for node in fleet.alive
        if node is not primary and node.view.myself.shard_primary.id == primary.id
    )


def obstacle(fleet: Fleet) -> str:
    fleet.run(LONG_MS)
    return fleet.info(fleet.alive[-1])["cluster_layout_obstacle"]


def final_value(fleet, *returning):
    for node in returning:
        fleet.restart(node)
    return fleet.settle().ask(fleet.owner_of(0), "GET", KEY)


def spares(fleet):
    return [node for node in fleet.nodes if not node.view.myself.shard_primary.slot_count]


def kill(*nodes):
    for node in nodes:
        node.kill()
    return nodes


def drain_without_primary(fleet: Fleet) -> tuple[Node, Node]:
    """Returns the primary, which is down and forgotten, and its successor."""
    primary = fleet.owner_of(0)
    successor = replica_of(fleet, primary)
    fleet.ask(primary, "SET", tag_of(0), "value")
    fleet.run(LONG_MS)
    primary.kill()
    fleet.run(LONG_MS)
    fleet.ask(successor, "CONFIG", "SET", "cluster-layout", "2 1")
    fleet.run_until(lambda: primary.id not in successor.view.nodes, "it is forgotten")
    fleet.run(LONG_MS)
    assert not successor.view.myself.slot_count
    return primary, successor


def give_up_shard(fleet: Fleet) -> tuple[Node, Node]:
    """Returns a forgotten replica and primary with the only copies of a key. Another shard has the slots."""
    primary, heir = fleet.owner_of(0), fleet.owner_of(8000)
    fleet.ask(primary, "SET", tag_of(0), "value")
    fleet.run(LONG_MS)
    slots = list(slots_of(primary.view.myself.slot_bits))
    lost = kill(replica_of(fleet, primary), primary)
    fleet.forget(*lost)
    fleet.ask(heir, "CLUSTER", "BUMPEPOCH")
    fleet.ask(heir, "CLUSTER", "ADDSLOTS", *slots)
    fleet.run(LONG_MS)
    return lost


def without_successor(fleet: Fleet) -> Node:
    _, primary = give_up_shard(fleet)
    fleet.restart(primary)
    fleet.run(2 * LONG_MS)
    return primary

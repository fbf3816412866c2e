"""After the faults end, all nodes converge on one valid view."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.invariants import check
from shoal.cluster.state.node import Node as KnownNode
from shoal.cluster.state.view import ClusterView
from tests.sim.checkers import Violation
from tests.sim.checkers.datasets import HOME_SLOT, database_of, info_of, is_in_sync, owns
from tests.sim.nodes.node import Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

Member = tuple[str, bool, str | None, int, int]


def disagreements(members: list[Node]) -> list[str]:
    """The reasons why the nodes do not share one view of exactly `members`, with one owner for each slot."""
    ids = {node.id for node in members}
    mismatches = [
        f"{node} knows {sorted(known.ip for known in node.view.nodes.values())} instead of {members}"
        for node in members
        if node.view.nodes.keys() != ids
    ]
    return mismatches or list(_differences([node.view for node in members]))


def unfinished(world: World) -> Iterator[str]:
    """Report unfinished operations, and replicas that lack their primary's data.

    A replica may keep the mark of a slot that its primary closed just before it crashed. `fix` does not
    see it, and the replica drops it when it takes over.
    """
    if world.operator.scripts.running or world.clients.are_waiting:
        yield "a client waits for a reply"
    for node in world.operator.members:
        view, server = node.view, node.server
        if not node.is_alive or not view.state_ok or server.is_primary != view.myself.is_primary:
            yield f"{node} is down"
        elif view.handoffs or server.slot_migrations.running:
            yield f"an atomic migration continues on {node}"
        elif server.pause.until_ms or node.cluster.machine._context.manual.active or node.is_stopping:
            yield f"{node} is in a manual failover or a shutdown"
        elif server.aof.error or (server.config.save and not server.gates.last_save_ok):
            yield f"{node} has not recovered from a disk error"
        elif view.myself.slot_count and server.gates.durability_problem:
            yield f"{node} refuses writes: {server.gates.durability_problem}"
        elif server.is_primary:
            for slot in (*view.migrating, *view.importing):
                yield f"slot {slot} is open on {node}"
            has_database = len(server.keyspace) > len(database_of(node))
            for slot in (*database_of(node).occupied_slots(), *[HOME_SLOT] * has_database):
                if not owns(node, slot):
                    yield f"{node} has keys of slot {slot}, which it does not own"
        elif (primary := world.source_of(node)) is None or not is_in_sync(node, primary):
            yield f"{node} does not follow its primary"


def wrong_layout(nodes: list[Node]) -> Iterator[str]:
    """A node that was replaced returns as an extra replica, so a shard may be larger."""
    infos = [info_of(node) for node in nodes]
    for node, info in zip(nodes, infos, strict=True):
        if info["cluster_layout_state"] != "ok" or info["cluster_leaving"] == "1":
            yield f"{node} lacks its layout: {info['cluster_layout_obstacle'] or info['cluster_layout_step']}"
        elif info["cluster_layout"] != infos[0]["cluster_layout"]:
            yield f"{node} and {nodes[0]} have different layouts"
    shape = [len(node.view.myself.replicas) for node in nodes if node.view.myself.owns_slots]
    layout = nodes[0].server.config.cluster_layout
    if len(shape) != layout.shards or min(shape) < layout.replicas:
        yield f"the shards have {shape} replicas with cluster-layout {layout}"


def check_structures(nodes: list[Node]) -> None:
    """Check the invariants of every view, key store and value."""
    for node in nodes:
        if problems := check(node.view):
            raise Violation(f"the view of {node}: {problems[0]}")
        database = database_of(node)
        database.store.check()
        for value in map(database.stored, database.keys()):
            if hasattr(value, "check"):
                value.check()


def _differences(views: list[ClusterView]) -> Iterator[str]:
    reference = _summary(views[0])
    for view in views:
        if (summary := _summary(view)) != reference:
            yield f"{_name(view)} and {_name(views[0])} differ: {_difference(summary, reference)}"
        if not view.state_ok:
            yield f"{_name(view)} considers the cluster down"
        yield from (
            f"{_name(view)} suspects {node.id[:8]}" for node in view.nodes.values() if node.is_failing
        )
    yield from _invalidities(views[0])


def _invalidities(view: ClusterView) -> Iterator[str]:
    if view.assigned_bits != ALL_SLOTS:
        yield f"{(ALL_SLOTS & ~view.assigned_bits).bit_count()} slots have no owner"
    owners = [node for node in view.nodes.values() if node.slot_count]
    if len({node.config_epoch for node in owners}) != len(owners):
        yield f"config epochs of owners collide: {sorted(node.config_epoch for node in owners)}"
    for node in view.nodes.values():
        if node.is_replica and (node.primary is None or not node.primary.is_primary):
            yield f"{node.id[:8]} is a replica without a primary"


def _summary(view: ClusterView) -> list[Member]:
    return sorted(_member(node) for node in view.nodes.values())


def _member(node: KnownNode) -> Member:
    primary = node.primary.id if node.primary else None
    return (node.id, node.is_primary, primary, node.slot_bits, node.config_epoch if node.is_primary else 0)


def _difference(one: list[Member], other: list[Member]) -> str:
    changed = [(a, b) for a, b in zip(one, other, strict=True) if a != b]
    a, b = changed[0]
    fields = ("id", "primary?", "primary", "slots", "config epoch")
    which = [name for name, left, right in zip(fields, a, b, strict=True) if left != right]
    return f"{which} of {a[0][:8]}"


def _name(view: ClusterView) -> str:
    return view.myself.ip

"""After the faults end, all nodes converge on one valid view."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from shoal.cluster.invariants import check
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.view import ClusterView, Node

if TYPE_CHECKING:
    from tests.sim.process import Process

Member = tuple[str, bool, str | None, int, int]


def disagreements(views: list[ClusterView], members: set[str]) -> list[str]:
    """The reasons why the nodes do not share one valid view of exactly `members`."""
    mismatches = [
        f"{_name(view)} knows {sorted(node[:8] for node in view.nodes)} instead of the {len(members)} members"
        for view in views
        if view.nodes.keys() != members
    ]
    return mismatches or list(_differences(views)) or [problem for view in views for problem in check(view)]


def unfinished(members: list[Process]) -> Iterator[str]:
    """Report unfinished reshards, and replicas that lack their primary's data.

    A replica may keep the mark of a slot that its primary closed just before it crashed. `fix` does not
    see it, and the replica drops it when it takes over.
    """
    for process in members:
        if process.machine is None:
            continue
        view, data = process.machine.view, process.data
        if view.myself.is_primary:
            for slot in (*view.migrating, *view.importing):
                yield f"slot {slot} is open on node {process.number}"
            for slot in data.slots:
                if view.slot_owner[slot] is not view.myself:
                    yield f"node {process.number} has keys of slot {slot}, which it does not own"
        elif process.primary_link is None or not process.primary_link.is_connected:
            yield f"node {process.number} does not follow its primary"
        elif _differs_from_source(process):
            yield f"node {process.number} differs from its primary"


def _differs_from_source(replica: Process) -> bool:
    """Whether a replica has its primary's offset but different keys."""
    source = replica.primary_link.source if replica.primary_link is not None else None
    if source is None or source.data.offset != replica.data.offset:
        return False
    return source.data.slots != replica.data.slots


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


def _member(node: Node) -> Member:
    primary = node.primary.id if node.primary else None
    return (node.id, node.is_primary, primary, node.slot_bits, node.config_epoch if node.is_primary else 0)


def _difference(one: list[Member], other: list[Member]) -> str:
    changed = [(a, b) for a, b in zip(one, other, strict=True) if a != b]
    a, b = changed[0]
    fields = ("id", "primary?", "primary", "slots", "config epoch")
    which = [name for name, left, right in zip(fields, a, b, strict=True) if left != right]
    return f"{which} of {a[0][:8]}"


def _name(view: ClusterView) -> str:
    return view.myself.id[:8]

"""Builds the planner's inventory from this node's view and from the statuses of its peers."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cluster.layout.planning.inventory import NO_STATUS, Group, Inventory, Member
from shoal.cluster.layout.statuses import Statuses
from shoal.cluster.quorum import MIN_VOTERS
from shoal.cluster.settings import Layout
from shoal.cluster.state.context import Context
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.cluster.voters import fencing


def observe(context: Context, desired: DesiredState, known: Statuses) -> Inventory:
    """Take an immutable snapshot of the cluster. It is sorted by ID, so that all nodes break ties alike."""
    view = context.view
    nodes = sorted((node for node in view.nodes.values() if not node.handshake), key=lambda node: node.id)
    return Inventory(
        layout=Layout(desired.layout.shards, desired_replicas(context, desired)),
        groups=_groups(view, nodes, known),
        former_shards=desired.former_shards,
        durable_replicas=context.settings.durable_replicas,
        has_fencing=fencing.is_in_force(view),
        allows_data_loss=context.settings.allows_data_loss,
    )


def desired_replicas(context: Context, desired: DesiredState) -> int:
    """Return how many replicas each shard should have. Durable mode may need more than the layout has."""
    return max(desired.layout.replicas, context.settings.durable_replicas)


def _groups(view: ClusterView, nodes: Sequence[Node], known: Statuses) -> tuple[Group, ...]:
    """Group the nodes by their primary. A deposed primary that does not know it yet joins its successor."""
    primaries = [node for node in nodes if node.is_primary and node.shard_id]
    primaries.sort(key=lambda node: (node.owns_slots, node in known, node.config_epoch))
    best_primary = {node.shard_id: node for node in primaries}  # the last of each shard wins

    followers: dict[Node, list[Member]] = {}
    for node in nodes:
        primary = node.shard_primary
        if not primary.owns_slots:
            primary = best_primary.get(primary.shard_id, primary)
        followers.setdefault(primary, [])
        if node is not primary:
            followers[primary].append(_member(view, node, primary, known))
    return tuple(
        Group(node.shard_id, node.slot_bits, _member(view, node, node, known), tuple(followers[node]))
        for node in nodes
        if node in followers
    )


def _member(view: ClusterView, node: Node, primary: Node, known: Statuses) -> Member:
    """Describe one node of the primary's group for the planner."""
    is_stalled = node.id in known.get(primary, NO_STATUS).stalled
    status = known.get(node)
    if status is not None:
        is_needed = status.is_leaving and _quorum_needs_leaving_node(view, node, known)
        return Member(node.id, status, is_needed_for_quorum=is_needed, is_stalled=is_stalled)
    return Member(
        node.id,
        NO_STATUS,
        is_lost=node.is_lost,
        is_needed_for_quorum=_quorum_needs_absent_node(view, node, known),
        is_address_reused=node.is_lost and view.is_address_reused(node),
        is_stalled=is_stalled,
    )


def _quorum_needs_leaving_node(view: ClusterView, leaving: Node, known: Statuses) -> bool:
    """Whether the other nodes are no quorum, or a reconfiguration is about to drop this acceptor anyway."""

    def remains(node: Node) -> bool:
        return node in known and node is not leaving

    acceptor_ids = view.fencing_table.acceptors.ids
    awaits_reconfiguration = leaving.id in acceptor_ids and len(acceptor_ids) > MIN_VOTERS
    others_have_quorum = view.is_majority_where(remains) and fencing.is_majority_where(view, remains)
    return awaits_reconfiguration or not others_have_quorum


def _quorum_needs_absent_node(view: ClusterView, absent: Node, known: Statuses) -> bool:
    """Whether a node without a status must stay, as a voter or as an acceptor of the fencing table.

    A lost voter stays while only two nodes answer: its return would let them survive the next failure.
    """
    if view.votes(absent):
        return len(known) < MIN_VOTERS
    return absent.id in view.fencing_table.acceptors.ids

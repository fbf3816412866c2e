"""Chooses which nodes should vote, and which primary coordinates the change.

This is only policy. A poor choice costs availability, but reconfiguration.py makes any change safe.
"""

from __future__ import annotations

from shoal.cluster.quorum import MIN_VOTERS, majority
from shoal.cluster.state.context import Context
from shoal.cluster.state.view import ClusterView, Node
from shoal.cluster.state.voter_list import PRIMARIES, Group


def is_small(view: ClusterView) -> bool:
    """Whether the cluster has too few shards for its primaries to keep a quorum after one failure.

    This counts shard IDs, because two nodes of one shard can have slots while news of a failover spreads.
    """
    shards = {node.shard_id or node.id for node in view.nodes.values() if node.owns_slots}
    return len(shards) < MIN_VOTERS


def is_coordinator(context: Context) -> bool:
    """Whether this node changes the voters, as the slot owner with the smallest ID that is able to."""
    me = context.myself
    return me.owns_slots and not any(
        node.owns_slots and node.id < me.id and node.voter_status and not node.is_failing
        for node in context.view.others()
    )


def wanted_group(context: Context) -> Group:
    """Return the group that should vote: all nodes of a small cluster, and otherwise the primaries.

    A self-managing cluster also balances the votes over its zones. The current group stays as long as the
    better one has no working majority.
    """
    view = context.view
    current = view.voters.groups[-1]
    nodes = _small_cluster_voters(view, current) if _should_all_vote(context, current) else []
    only_primaries_vote = len(nodes) < MIN_VOTERS
    if only_primaries_vote:
        nodes = [node for node in view.nodes.values() if node.owns_slots]
    if view.spec is not None and (balanced := _balance_over_zones(view, nodes, current)) != nodes:
        nodes = balanced
        only_primaries_vote = False
    if sum(node.is_working for node in nodes) < majority(len(nodes)):
        return current
    return PRIMARIES if only_primaries_vote else frozenset(node.id for node in nodes)


def _balance_over_zones(view: ClusterView, usual: list[Node], current: Group) -> list[Node]:
    """Adjust the usual voters so that no zone has half of the votes, if the cluster has three zones.

    Further zones get one voter each until three have some. Then the largest zone loses its excess.
    """

    def rank(node: Node) -> tuple[bool, bool, bool, bool, str]:
        is_spare = not (node.shard_primary.owns_slots or node.is_witness)
        return node.has_timed_out, is_spare, not node.owns_slots, node.id not in current, node.id

    data_nodes = (node for node in view.others() if node.is_working and node.shard_primary.owns_slots)
    knows_zones = all(node.zone for node in usual)
    if not knows_zones or not all(node.voter_status for node in data_nodes):
        return usual
    by_zone: dict[str, list[Node]] = {}
    for node in sorted(usual, key=rank):
        by_zone.setdefault(node.zone, []).append(node)
    for node in sorted(view.nodes.values(), key=rank):
        takes_part = node.is_myself or (node.voter_status and node.is_working)
        can_vote = takes_part or (node.id in current and not node.has_timed_out)
        if len(by_zone) < MIN_VOTERS and node.zone and can_vote and not _is_leaving(view, node):
            by_zone.setdefault(node.zone, [node])
    if len(by_zone) < MIN_VOTERS:
        return usual
    *smaller, largest = sorted(by_zone.values(), key=len)
    others = [node for zone in smaller for node in zone]
    chosen = others + largest[: len(others) - 1]
    return usual if set(chosen) == set(usual) else chosen


def _should_all_vote(context: Context, current: Group) -> bool:
    """Whether replicas and witnesses should vote too, which they do only in a small cluster.

    They start when all primaries have `cluster-replicas-vote`, and stop when no node has it.
    """
    view = context.view
    if not is_small(view):
        return False
    primaries = [node for node in view.nodes.values() if node.owns_slots]
    if current == PRIMARIES:
        return all(_has_directive(context, node) for node in primaries)
    if not all(node.is_myself or node.voter_status or node.id in current for node in primaries):
        return False  # another kind of server has slots, and counts only the primaries
    has_unheard_voter = any(node.id in current and node.voter_status is None for node in view.others())
    return has_unheard_voter or any(_has_directive(context, node) for node in view.nodes.values())


def _has_directive(context: Context, node: Node) -> bool:
    """Whether a node is known to have `cluster-replicas-vote`."""
    if node.is_myself:
        return context.settings.replicas_vote
    return node.voter_status is not None and node.voter_status.has_directive


def _small_cluster_voters(view: ClusterView, current: Group) -> list[Node]:
    """Return the current voters and the nodes that could join them, less spares and departing nodes."""

    def is_candidate(node: Node) -> bool:
        can_join = node.voter_status is not None and (node.is_working or node.owns_slots)
        return node.is_myself or node.id in current or can_join

    nodes = [node for node in view.nodes.values() if is_candidate(node)]
    if view.spec is not None:
        nodes = _without_spares(view, nodes, current, max(view.spec.layout.nodes, MIN_VOTERS))
    return _without_departing(view, nodes)


def _without_spares(view: ClusterView, nodes: list[Node], current: Group, wanted_count: int) -> list[Node]:
    """Drop the spares, but keep one while the other nodes are fewer than `wanted_count`.

    Spares come and go, so a quorum must not depend on them.
    """
    shards = {node.shard_id for node in view.nodes.values() if node.owns_slots}
    permanent = [
        node for node in nodes if node.shard_primary.owns_slots or node.shard_id in shards or node.is_witness
    ]
    if len(permanent) >= wanted_count:
        return permanent
    spares = [node for node in nodes if node not in permanent]
    spares.sort(key=lambda node: (node.has_timed_out, node.id not in current, node.id))
    return permanent + spares[:1]


def _without_departing(view: ClusterView, nodes: list[Node]) -> list[Node]:
    """Drop the failed and then the leaving nodes that own no slots, as long as three voters remain.

    A voter that is gone for good, or forgotten, would use up the one failure that four voters survive. Going
    down to two gains nothing: the next failure would be as bad, and the dropped voter's return no help.
    """
    departing = [
        node for node in nodes if (_has_failed(node) or _is_leaving(view, node)) and not node.owns_slots
    ]
    departing.sort(key=lambda node: (not _has_failed(node), node.id))
    dropped = departing[: max(len(nodes) - MIN_VOTERS, 0)]
    return [node for node in nodes if node not in dropped]


def _has_failed(node: Node) -> bool:
    """Whether a quorum has marked the node FAIL, and its time for a quick restart is over."""
    return node.fail and node.has_timed_out


def _is_leaving(view: ClusterView, node: Node) -> bool:
    """Whether a peer has reported that it was sent CLUSTER LEAVE."""
    link = view.links.get(node.inbound_link)
    return link is not None and link.status is not None and link.status.is_leaving

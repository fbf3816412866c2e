"""Chooses which nodes should vote, and which primary coordinates the change.

This is only policy. A poor choice costs availability, but reconfiguration.py makes any change safe.
"""

from __future__ import annotations

from collections import Counter

from shoal.cluster.health import reports
from shoal.cluster.quorum import MIN_VOTERS, majority
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.cluster.state.voter_list import PRIMARIES, Group
from shoal.cluster.voters.context import VotersContext

TARGET_VOTERS = 5
"""The size of the smallest group that still has a majority after two failures."""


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


def wanted_group(context: VotersContext) -> Group:
    """Return the group that should vote: all nodes of a small cluster, and otherwise the primaries.

    A self-managing cluster also balances the votes over its zones, and then extends the group to five.
    The current group stays as long as the better one has no working majority.
    """
    view = context.view
    current = view.voters.groups[-1]
    usual = _small_cluster_voters(context, current) if _should_all_vote(context, current) else []
    only_primaries_vote = len(usual) < MIN_VOTERS
    if only_primaries_vote:
        usual = [node for node in view.nodes.values() if node.owns_slots]
    nodes = usual
    if view.is_self_managing:
        nodes = _balance_over_zones(context, nodes, current)
        if len(nodes) < TARGET_VOTERS and _all_run_shoal(view, current) and not overrides_quorum(context):
            nodes = _extend(context, nodes, current)
    if sum(node.is_working for node in nodes) < majority(len(nodes)):
        return current
    if only_primaries_vote and set(nodes) == set(usual):
        return PRIMARIES
    return frozenset(node.id for node in nodes)


def overrides_quorum(context: VotersContext) -> bool:
    """Whether this node was sent FAILOVER TAKEOVER, and must change the voters without those that are lost.

    In Redis Cluster, takeovers end an outage once a majority of the primaries works. Extra voters must not
    prevent that, so the node drops them.
    """
    view = context.view
    if not (context.takeover_ms and context.myself.owns_slots) or not view.is_self_managing or is_small(view):
        return False
    return not view.is_majority_where(lambda node: not node.has_timed_out)


# Self-managing clusters


def _extend(context: Context, usual: list[Node], current: Group) -> list[Node]:
    """Add extra voters until there are five. Add none if that is impossible: four are no better than three.

    The extra votes give no majority to the spares, nor to a failure domain whose loss the usual voters
    survive. An extra voter stays until it is down, and does not get its vote back by returning. So a node in
    a crash loop causes only one change.
    """
    tolerated = TARGET_VOTERS - majority(TARGET_VOTERS)
    chosen = list(usual)
    votes = Counter(map(_failure_domain, usual))
    critical = {domain for domain, count in votes.items() if len(usual) - count < majority(len(usual))}

    def is_crowded(node: Node) -> bool:
        return votes[_failure_domain(node)] >= tolerated

    def fits(node: Node) -> bool:
        if node in chosen or (_is_spare(node) and sum(map(_is_spare, chosen)) >= tolerated):
            return False
        return not is_crowded(node) or _failure_domain(node) in critical

    def rank(node: Node) -> tuple[bool, bool, bool, bool, str]:
        is_down = node.fail or node.connection.is_refused
        return is_crowded(node), is_down, node.id not in current, _is_spare(node), node.id

    candidates = [
        node
        for node in context.view.nodes.values()
        if (node.id in current or _takes_part(node)) and not _is_departing(context, node)
    ]
    while len(chosen) < TARGET_VOTERS:
        best = min(filter(fits, candidates), key=rank, default=None)
        if best is None:
            return usual
        chosen.append(best)
        votes[_failure_domain(best)] += 1
    return chosen


def _all_run_shoal(view: ClusterView, current: Group) -> bool:
    """Whether all nodes count the extra voters, which Redis and Valkey do not.

    A node that has yet to report its voters delays the extension, but does not end it.
    """

    def agrees(node: Node) -> bool:
        if node.is_other_server:
            return False
        if node.voter_status is not None:
            return True
        return len(current) >= TARGET_VOTERS or node.handshake or node.has_timed_out

    return all(map(agrees, view.others()))


def _balance_over_zones(context: Context, usual: list[Node], current: Group) -> list[Node]:
    """Adjust the usual voters so that no zone has half of the votes, if the cluster has three zones.

    Further zones get one voter each until three have some. Then the largest zone loses its excess.
    """
    view = context.view

    def rank(node: Node) -> tuple[bool, bool, bool, bool, str]:
        return node.has_timed_out, _is_spare(node), not node.owns_slots, node.id not in current, node.id

    data_nodes = (node for node in view.others() if node.is_working and node.shard_primary.owns_slots)
    knows_zones = all(node.zone for node in usual)
    if not knows_zones or not all(node.voter_status for node in data_nodes):
        return usual
    by_zone: dict[str, list[Node]] = {}
    for node in sorted(usual, key=rank):
        by_zone.setdefault(node.zone, []).append(node)
    for node in sorted(view.nodes.values(), key=rank):
        can_vote = _takes_part(node) or (node.id in current and not node.has_timed_out)
        if len(by_zone) < MIN_VOTERS and node.zone and can_vote and not _is_departing(context, node):
            by_zone.setdefault(node.zone, [node])
    if len(by_zone) < MIN_VOTERS:
        return usual
    *smaller, largest = sorted(by_zone.values(), key=len)
    others = [node for zone in smaller for node in zone]
    return others + largest[: len(others) - 1]


# Small clusters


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


def _small_cluster_voters(context: Context, current: Group) -> list[Node]:
    """Return the current voters and the nodes that could join them, less spares and departing nodes."""
    view = context.view

    def is_candidate(node: Node) -> bool:
        can_join = node.voter_status is not None and (node.is_working or node.owns_slots)
        return node.is_myself or node.id in current or can_join

    nodes = [node for node in view.nodes.values() if is_candidate(node)]
    if view.desired_state is not None:
        nodes = _without_spares(view, nodes, current, max(view.desired_state.layout.nodes, MIN_VOTERS))
    return _without_departing(context, nodes)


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


def _without_departing(context: Context, nodes: list[Node]) -> list[Node]:
    """Drop the departing nodes that own no slots, the leaving ones last, as long as three voters remain.

    A voter that is gone for good, or forgotten, would use up the one failure that four voters survive. Going
    down to two gains nothing: the next failure would be as bad, and the dropped voter's return no help.
    """
    departing = [node for node in nodes if _is_departing(context, node) and not node.owns_slots]
    departing.sort(key=lambda node: (not _cannot_vote(context, node), node.id))
    dropped = departing[: max(len(nodes) - MIN_VOTERS, 0)]
    return [node for node in nodes if node not in dropped]


# Single nodes


def _is_departing(context: Context, node: Node) -> bool:
    """Whether a node should give up its vote."""
    return _cannot_vote(context, node) or _is_leaving(context.view, node)


def _cannot_vote(context: Context, node: Node) -> bool:
    """Whether a node is lost, or has reported a disk fault. A vote must be saved before it is sent."""
    return node.is_lost or reports.health_of(context, node).is_disk_fault


def _is_leaving(view: ClusterView, node: Node) -> bool:
    """Whether a node is known to have been sent CLUSTER LEAVE."""
    if node.is_myself:
        return view.is_leaving
    link = view.links.get(node.connection.inbound_link)
    return link is not None and link.status is not None and link.status.is_leaving


def _takes_part(node: Node) -> bool:
    """Whether a node answers, and has reported a voter list."""
    return node.is_myself or (node.voter_status is not None and node.is_working)


def _is_spare(node: Node) -> bool:
    return not (node.shard_primary.owns_slots or node.is_witness)


def _failure_domain(node: Node) -> str:
    """Return a node's zone, or else its host."""
    return node.zone or node.ip

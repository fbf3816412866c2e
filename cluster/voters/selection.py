"""Chooses the voters."""

from __future__ import annotations

from shoal.cluster.quorum import MIN_VOTERS
from shoal.cluster.state.context import Context
from shoal.cluster.state.view import ClusterView, Node
from shoal.cluster.state.voter_list import PRIMARIES, Group


def is_small(view: ClusterView) -> bool:
    """Whether there are too few shards. Two nodes of one shard can have slots while a failover spreads."""
    shards = {node.shard_id or node.id for node in view.nodes.values() if node.owns_slots}
    return len(shards) < MIN_VOTERS


def is_coordinator(context: Context) -> bool:
    """Whether we have the smallest id among the working primaries that take part."""
    me = context.myself
    return me.owns_slots and not any(
        node.owns_slots and node.id < me.id and node.voter_status and not node.is_failing
        for node in context.view.others()
    )


def wanted_group(context: Context) -> Group:
    """The group that should vote. It stays the current one while the better one has no working majority."""
    view = context.view
    current = view.voters.groups[-1]
    nodes = _all_nodes(view, current) if _should_all_vote(context, current) else []
    is_enough = len(nodes) >= MIN_VOTERS
    if not is_enough:
        nodes = [node for node in view.nodes.values() if node.owns_slots]
    if view.spec is not None and (spread := _over_zones(view, nodes, current)) != nodes:
        nodes, is_enough = spread, True
    if 2 * sum(node.is_working for node in nodes) <= len(nodes):
        return current
    return frozenset(node.id for node in nodes) if is_enough else PRIMARIES


def _over_zones(view: ClusterView, usual: list[Node], current: Group) -> list[Node]:
    """With three zones, none may have half of the votes. A missing zone gets one, the largest loses some."""

    def rank(node: Node) -> tuple[bool, bool, bool, bool, str]:
        is_spare = not (node.shard_primary.owns_slots or node.is_witness)
        return node.has_timed_out, is_spare, not node.owns_slots, node.id not in current, node.id

    seated = (node for node in view.others() if node.is_working and node.shard_primary.owns_slots)
    if not (all(node.zone for node in usual) and all(node.voter_status for node in seated)):
        return usual
    zones: dict[str, list[Node]] = {}
    for node in sorted(usual, key=rank):
        zones.setdefault(node.zone, []).append(node)
    for node in sorted(view.nodes.values(), key=rank):
        takes_part = node.is_myself or (node.voter_status and node.is_working)
        is_able = takes_part or (node.id in current and not node.has_timed_out)
        if len(zones) < MIN_VOTERS and node.zone and is_able and not _is_leaving(view, node):
            zones.setdefault(node.zone, [node])
    if len(zones) < MIN_VOTERS:
        return usual
    *smaller, largest = sorted(zones.values(), key=len)
    others = [node for zone in smaller for node in zone]
    chosen = others + largest[: len(others) - 1]
    return usual if set(chosen) == set(usual) else chosen


def _should_all_vote(context: Context, current: Group) -> bool:
    """Voting starts when all primaries have the directive, and ends when no node has it."""
    view = context.view
    if not is_small(view):
        return False
    primaries = [node for node in view.nodes.values() if node.owns_slots]
    if current == PRIMARIES:
        return all(_has_directive(context, node) for node in primaries)
    if not all(node.is_myself or node.voter_status or node.id in current for node in primaries):
        return False  # another kind of server has slots, and counts only the primaries
    unheard = (node for node in view.others() if node.id in current and node.voter_status is None)
    return any(_has_directive(context, node) for node in view.nodes.values()) or any(unheard)


def _has_directive(context: Context, node: Node) -> bool:
    if node.is_myself:
        return context.settings.replicas_vote
    return node.voter_status is not None and node.voter_status.has_directive


def _all_nodes(view: ClusterView, current: Group) -> list[Node]:
    """The voters that we still know, and the working nodes that take part.

    A node that is lost for good would use up the one failure that four voters survive. So failed voters
    leave, but only down to three: with two, the next failure would be as bad, and their return no help.
    So do those that were sent CLUSTER LEAVE: a voter that is forgotten counts like a failed one.
    """
    nodes = [
        node
        for node in view.nodes.values()
        if node.is_myself
        or node.id in current
        or (node.voter_status and (node.is_working or node.owns_slots))
    ]
    if view.spec is not None:
        nodes = _without_spares(view, nodes, current, max(view.spec.layout.nodes, MIN_VOTERS))
    going = [node for node in nodes if (_is_lost(node) or _is_leaving(view, node)) and not node.owns_slots]
    going.sort(key=lambda node: (not _is_lost(node), node.id))
    return [node for node in nodes if node not in going[: max(len(nodes) - MIN_VOTERS, 0)]]


def _is_lost(node: Node) -> bool:
    return node.fail and node.has_timed_out


def _is_leaving(view: ClusterView, node: Node) -> bool:
    link = view.links.get(node.inbound_link)
    return link is not None and link.status is not None and link.status.is_leaving


def _without_spares(view: ClusterView, nodes: list[Node], current: Group, seats: int) -> list[Node]:
    """Spares come and go, so a majority must not need them. One votes while there are empty seats."""
    shards = {node.shard_id for node in view.nodes.values() if node.owns_slots}
    seated = [n for n in nodes if n.shard_primary.owns_slots or n.shard_id in shards or n.is_witness]
    spares = [node for node in nodes if node not in seated]
    spares.sort(key=lambda node: (node.has_timed_out, node.id not in current, node.id))
    return seated + spares[: len(seated) < seats]

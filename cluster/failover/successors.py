"""The choice of a primary's successor, and whether enough nodes are up to elect one.

Elections, resignations, SENTINEL FAILOVER and SHUTDOWN FAILOVER all rank replicas with `_sort_key`.
Disaster recovery uses only its first criterion, the offset (see `best_without_election`).
"""

from __future__ import annotations

from shoal.cluster.health import reports
from shoal.cluster.settings import DEFAULT_PRIORITY
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import HealthReport
from shoal.cluster.state.node import Node

NO_MAJORITY = "Not enough available Sentinels to reach the majority and authorize a failover"
NO_TAKEOVER_QUORUM = "Not enough nodes with data to reach the takeover quorum of durable mode"


# Ranking


def _sort_key(offset: int, report: HealthReport | None, *, is_forced: bool) -> tuple[int, int, int]:
    """Return a replica's sort key. The smallest is the best successor.

    In a forced failover, the writes that the successor lacks are lost, so the offset comes first. Otherwise
    the successor catches up, so its health and its `replica-priority` come first.
    """
    is_broken = report is not None and report.health.is_broken
    priority = DEFAULT_PRIORITY if report is None else report.priority
    if is_forced:
        return -offset, is_broken, priority
    return is_broken, priority, -offset


def best_replica(candidates: dict[Node, HealthReport], *, is_forced: bool) -> Node:
    """Return the best of these replicas. The smaller ID breaks a tie."""
    return min(
        candidates,
        key=lambda node: (_sort_key(node.replication_offset, candidates[node], is_forced=is_forced), node.id),
    )


def best_for_shutdown(context: Context, offsets: dict[str, int]) -> Node | None:
    """Return our best healthy replica among those whose acknowledged offset is in `offsets`."""
    keys = {
        node: _sort_key(offsets[node.id], reports.of(context, node), is_forced=False)
        for node in context.myself.replicas
        if node.id in offsets and node.is_working and not node.nofailover
        if not reports.health_of(context, node).is_broken
    }
    return min(keys, key=keys.__getitem__, default=None)


def own_rank(context: Context, siblings: list[Node]) -> int:
    """Count the siblings that go before this replica in an election.

    A sibling that sends no report reads none either. All then ignore the reports, to agree on the order.
    """
    have_all_reported = all(reports.of(context, node) is not None for node in siblings)

    def key(node: Node) -> tuple[tuple[int, int, int], str]:
        report = reports.of(context, node) if have_all_reported else None
        return _sort_key(_offset_on_bus(context, node), report, is_forced=True), node.id

    own_key = key(context.myself)
    return sum(key(node) < own_key for node in siblings)


def best_without_election(context: Context, replicas: list[Node]) -> Node | None:
    """Return the replica with the most data, to take over in a disaster recovery.

    No vote settles a disagreement here: if two replicas chose differently, both would take over, or neither.
    So health reports do not count, since a node may lack some. And the greater ID breaks a tie.
    """
    return max(replicas, key=lambda node: (_offset_on_bus(context, node), node.id), default=None)


def _offset_on_bus(context: Context, node: Node) -> int:
    """Return the offset in a node's headers, so that all nodes compare the same numbers."""
    return context.reported_offset if node.is_myself else node.replication_offset


# Quorums


def reachable_nodes(context: Context) -> list[Node]:
    return [node for node in context.view.nodes.values() if not (node.is_failing or node.handshake)]


def why_no_quorum(context: Context, nodes: list[Node]) -> str:
    """Why these nodes cannot complete a failover, or an empty string."""
    if not context.view.is_majority_where(nodes.__contains__):
        return NO_MAJORITY
    return "" if _is_takeover_quorum(context, nodes) else NO_TAKEOVER_QUORUM


def _is_takeover_quorum(context: Context, nodes: list[Node]) -> bool:
    """Whether these nodes could let a replica lead a durable shard. Always true without durable mode.

    Those that still have all their confirmed writes must overlap with every write quorum, or else all members
    of the shard must be present. The members come from the reports, because this node may hold no data.
    With a layout, other shards report their members too, and those do not count.
    """
    me = context.myself
    ours = [node for node in nodes if node.is_in_shard_of(me) or not me.shard_primary.owns_slots]
    known = [report for node in ours if (report := reports.of(context, node)) is not None]
    present = {node.id for node in nodes}
    complete = {node.id for node in nodes if _is_complete(context, node)}
    return all(
        members.is_takeover_quorum(complete) or members.ids <= present
        for report in known
        for members in report.members
    )


def _is_complete(context: Context, node: Node) -> bool:
    """Whether the node still has every write that it has confirmed, as far as we know."""
    if (report := reports.of(context, node)) is not None:
        return report.is_complete
    status = context.durable_state.statuses.get(node.id) if context.durable_state is not None else None
    return status is None or status.is_complete

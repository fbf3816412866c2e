"""Whether some nodes are enough for a failover, for SENTINEL CKQUORUM and SENTINEL FAILOVER."""

from __future__ import annotations

from shoal.cluster.sentinel import reports
from shoal.cluster.state.context import Context
from shoal.cluster.state.view import Node

NO_MAJORITY = "Not enough available Sentinels to reach the majority and authorize a failover"
NO_TAKEOVER_QUORUM = "Not enough nodes with data to reach the takeover quorum of durable mode"


def reachable(context: Context) -> list[Node]:
    return [node for node in context.view.nodes.values() if not (node.is_failing or node.handshake)]


def what_is_missing(context: Context, nodes: list[Node]) -> str:
    """Why these nodes cannot complete a failover, or an empty string."""
    if not context.view.is_majority_where(nodes.__contains__):
        return NO_MAJORITY
    return "" if _is_takeover_quorum(context, nodes) else NO_TAKEOVER_QUORUM


def _is_takeover_quorum(context: Context, nodes: list[Node]) -> bool:
    """The members come from the reports, because a witness has no marker. See terms.py for the rule."""
    known = [report for node in nodes if (report := reports.of(context, node)) is not None]
    present = {node.id for node in nodes}
    complete = {node.id for node in nodes if _is_complete(context, node)}
    return all(
        members.is_takeover_quorum(complete) or members.ids <= present
        for report in known
        for members in report.members
    )


def _is_complete(context: Context, node: Node) -> bool:
    if (report := reports.of(context, node)) is not None:
        return report.is_complete
    status = context.terms.statuses.get(node.id) if context.terms is not None else None
    return status is None or status.is_complete

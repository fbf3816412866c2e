"""Finds the peers that keep exiting. Each is back before its timeout, so no failure flag shows them."""

from __future__ import annotations

from shoal.cluster.membership.links import MIN_STABLE_UPTIME_MS
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node

MIN_EXITS = 3


def crash_looping_nodes(context: Context) -> list[str]:
    """Return the IDs of the peers in a crash loop, until they have stayed up or down for long enough."""
    since_ms = context.now_ms - max(context.settings.node_timeout_ms, MIN_STABLE_UPTIME_MS)
    restarted = (node for node in context.view.others() if _has_returned_since(node, since_ms))
    return sorted(node.id for node in restarted if _is_in_crash_loop(context, node))


def _has_returned_since(node: Node, since_ms: int) -> bool:
    return node.connection.returned_ms is not None and node.connection.returned_ms > since_ms


def _is_in_crash_loop(context: Context, node: Node) -> bool:
    """Whether the node has kept exiting for a node timeout, up to its latest exit or its return from that."""
    connection = node.connection
    if connection.exits < MIN_EXITS:
        return False
    last_ms = connection.refused_ms or connection.returned_ms
    assert connection.first_exit_ms is not None and last_ms is not None, "the node has exited"
    return last_ms - connection.first_exit_ms >= context.settings.node_timeout_ms

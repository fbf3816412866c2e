"""Failure detection: setting and clearing the PFAIL and FAIL flags.

PFAIL means that this node cannot reach a peer. FAIL means that a majority of the voting primaries reported
the same within a short window. Only FAIL starts a failover, so a node in a minority partition cannot cause
one.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster import changes, gossip
from shoal.cluster.context import Context, name_of
from shoal.cluster.effects import Level
from shoal.cluster.messages import FAILING, Fail, GossipEntry
from shoal.cluster.view import Node

REPORT_VALIDITY_FACTOR = 2
UNDO_FACTOR = 2
SHORTEST_TIMEOUT_MS = 100


def suspect_at_ms(context: Context, node: Node) -> int | None:
    """When `node` becomes PFAIL if it stays silent. None if no ping is pending or it is already failing.

    That is one node timeout after the pending ping or its last packet, whichever is later. The timeout is at
    least SHORTEST_TIMEOUT_MS, the interval at which Redis checks. Test clusters with a node timeout of one
    millisecond work in Redis and must work here too.
    """
    if not node.ping_sent_ms or node.is_failing or node.handshake or node.is_myself:
        return None
    timeout_ms = max(context.settings.node_timeout_ms, SHORTEST_TIMEOUT_MS)
    return max(node.ping_sent_ms, node.data_received_ms) + timeout_ms


def detect(context: Context) -> None:
    """Mark all nodes PFAIL that have timed out."""
    if context.view.awaiting_failover:
        return
    suspects = [
        node
        for node in context.view.others()
        if (due_ms := suspect_at_ms(context, node)) is not None and context.now_ms >= due_ms
    ]
    for node in suspects:
        context.log(Level.DEBUG, f"*** NODE {name_of(node)} possibly failing")
        context.record(changes.suspected(node.id))
        node.pfail = True
    for node in suspects:
        _fail_if_quorum(context, node)
    if suspects:
        context.changed()
        _notify_voters(context)


def _notify_voters(context: Context) -> None:
    """Report a new PFAIL to the other voters now, instead of with the next routine ping.

    All voters time out at about the same time, so the majority is complete one round trip later.
    """
    if context.myself.votes:
        for node in context.view.others():
            if node.votes and not node.is_failing:
                gossip.send_ping(context, node)


def receive_reports(context: Context, sender: Node, entries: Iterable[GossipEntry]) -> None:
    """Record a voting primary's failure reports, and check each reported node for a quorum."""
    if not sender.votes:
        return
    for entry in entries:
        node = context.view.nodes.get(entry.node)
        if node is None or node.is_myself:
            continue
        if entry.flags & FAILING:
            node.fail_reports[sender.id] = context.now_ms
            _fail_if_quorum(context, node)
        else:
            node.fail_reports.pop(sender.id, None)


def count_reports(node: Node, now_ms: int, node_timeout_ms: int) -> int:
    """How many nodes' failure reports about `node` are still valid; expired ones are dropped."""
    oldest_ms = now_ms - REPORT_VALIDITY_FACTOR * node_timeout_ms
    for reporter in [reporter for reporter, at_ms in node.fail_reports.items() if at_ms < oldest_ms]:
        del node.fail_reports[reporter]
    return len(node.fail_reports)


def _fail_if_quorum(context: Context, node: Node) -> None:
    """Change PFAIL to FAIL if a majority of the voting primaries agrees.

    How it arises: a node cannot distinguish a dead peer from a broken network path.
    Why it matters: an isolated node would declare the majority failed and trigger failovers.
    The rule: we must have marked the node PFAIL ourselves, and a majority of the primaries with slots
    (including us, if we are one) must report it. Reports expire after two node timeouts, so they all refer to
    about the same time. The FAIL is broadcast, and receivers accept it without counting again: each node's
    window is different, and a replica gets votes only if the voters agree.

    Source: Redis Cluster specification, "Failure detection".
    """
    if not node.pfail or node.fail:
        return
    if (
        count_reports(node, context.now_ms, context.settings.node_timeout_ms) + context.myself.votes
        < context.view.quorum
    ):
        return
    context.log(Level.NOTICE, f"Marking node {name_of(node)} as failing (quorum reached).")
    own_report = [context.myself.id] if context.myself.votes else []
    context.record(changes.failed(node.id, [*node.fail_reports, *own_report]))
    _mark_failed(context, node)
    context.broadcast(Fail(context.header(), node.id))


def receive_fail(context: Context, sender: Node, node_id: str) -> None:
    """Accept a FAIL message, unless it is about this node."""
    node = context.view.nodes.get(node_id)
    if node is None or node.is_myself or node.fail:
        return
    context.log(Level.NOTICE, f"FAIL message received from {name_of(sender)} about {name_of(node)}")
    context.record(changes.failed(node.id))
    _mark_failed(context, node)


def _mark_failed(context: Context, node: Node) -> None:
    node.pfail, node.fail = False, True
    node.failed_at_ms = context.now_ms
    context.changed()
    context.persist()


def receive_pong(context: Context, node: Node) -> None:
    """Handle a PONG on our link to `node`. It always clears PFAIL, and may clear FAIL."""
    node.pong_received_ms = context.now_ms
    node.ping_sent_ms = 0
    if node.pfail:
        context.record(changes.recovered(node.id))
        node.pfail = False
        context.changed()
        context.persist()
    elif node.fail:
        _clear_failed(context, node)


def _clear_failed(context: Context, node: Node) -> None:
    """Clear FAIL for a node that is reachable again.

    A node without slots is cleared at once, since no failover can depend on its flag. For a primary with
    slots, an election may be in progress. It is cleared only if it still has its slots after two node
    timeouts.

    Source: Redis Cluster specification, "Failure detection".
    """
    if not node.votes:
        what = "replica" if node.is_replica else "master without slots"
        context.log(Level.NOTICE, f"Clear FAIL state for node {name_of(node)}: {what} is reachable again.")
    elif context.now_ms - node.failed_at_ms > UNDO_FACTOR * context.settings.node_timeout_ms:
        context.log(
            Level.NOTICE,
            f"Clear FAIL state for node {name_of(node)}: "
            "is reachable again and nobody is serving its slots after some time.",
        )
    else:
        return
    context.record(changes.recovered(node.id))
    node.fail = False
    context.changed()
    context.persist()

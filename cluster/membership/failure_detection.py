"""Failure detection: setting and clearing the PFAIL and FAIL flags.

PFAIL means that this node cannot reach a peer. FAIL means that a majority of the voters reported
the same within a short window. Only FAIL starts a failover, so a node in a minority partition cannot cause
one. For a process that has exited, fast_failover.py sets both flags before the node timeout. Until that has
passed, the node is in a grace period for its restart.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster.bus.messages import Fail, GossipEntry, Header, MessageFlag, NodeFlag
from shoal.cluster.effects import Level
from shoal.cluster.membership import pings
from shoal.cluster.state import changes
from shoal.cluster.state.context import Context, name_of
from shoal.cluster.state.node import Node

REPORT_VALIDITY_FACTOR = 2
UNDO_FACTOR = 2
EARLY_UNDO_MS = 2000
NOTIFIED_VOTERS = 4
SHORTEST_TIMEOUT_MS = 100


def timeout_at_ms(context: Context, node: Node) -> int:
    """Return when `node` times out: a node timeout after both our pending ping and its last packet.

    The timeout is at least SHORTEST_TIMEOUT_MS, the interval at which Redis checks. Test clusters with a node
    timeout of one millisecond work in Redis and must work here too.
    """
    timeout_ms = max(context.settings.node_timeout_ms, SHORTEST_TIMEOUT_MS)
    ping_ms = node.contact.ping_sent_ms
    if ping_ms and _accepts_no_connections(context, node):
        return ping_ms + timeout_ms
    if ping_ms and (down_ms := _down_alone_since_ms(context, node)) is not None:
        return max(ping_ms, down_ms) + timeout_ms
    return max(ping_ms, node.contact.data_received_ms) + timeout_ms


def record_cluster_state(context: Context, sender: Node, *, is_down: bool) -> None:
    """Record whether a header reports the cluster as down, if we see it up."""
    if not (is_down and context.view.state_ok):
        sender.failure.down_alone_since_ms = None
    elif sender.failure.down_alone_since_ms is None:
        sender.failure.down_alone_since_ms = context.now_ms


def _down_alone_since_ms(context: Context, node: Node) -> int | None:
    """Since when a primary reports the cluster as down, although we see it up.

    How it arises: the primary can connect and send, but receives no packet, as behind an MTU black hole.
    Why it matters: it hears no majority, so it serves nothing. Yet its packets keep it from timing out.
    The rule: of these packets, only the first extends the timeout. That leaves a node timeout for a healthy
    primary that has restarted, or that learns of an outage's end later than we do.
    """
    return node.failure.down_alone_since_ms if node.owns_slots and context.view.state_ok else None


def _accepts_no_connections(context: Context, node: Node) -> bool:
    """Whether we cannot connect to a durable primary, and it reports that its replicas have stalled too.

    How it arises: a firewall rejects all connections to the primary, but lets it open its own.
    Why it matters: it confirms no write, and no spare can join it. Yet its packets keep it from timing out.
    The rule: those packets do not count. The failover loses nothing, because the shard is durable.
    """
    if node.connected or not context.is_durable:
        return False
    stalled = context.view.stalled_nodes_of(node)
    in_sync = sum(replica.id not in stalled for replica in node.replicas)
    return bool(stalled) and in_sync < context.settings.durable_replicas


def may_suspect(context: Context, node: Node) -> bool:
    """Whether we watch `node` for failures: it is another member, and we do not feign failure ourselves.

    While we do, we only send anonymous probes.
    """
    return not (node.handshake or node.is_myself or context.view.feigns_failure)


def suspect_at_ms(context: Context, node: Node) -> int | None:
    """When `node` times out if it stays silent. None if no ping is pending or it has timed out already."""
    if not node.contact.ping_sent_ms or node.has_timed_out or not may_suspect(context, node):
        return None
    return timeout_at_ms(context, node)


def detect(context: Context) -> None:
    """Mark all nodes PFAIL that have timed out. That ends the restart grace of one that has exited."""
    suspects = [
        node
        for node in context.view.nodes.values()
        if node.contact.ping_sent_ms and (due_ms := suspect_at_ms(context, node)) and context.now_ms >= due_ms
    ]
    for node in suspects:
        node.failure.is_in_restart_grace = False
        if node.fail:
            context.persist()
        elif not node.pfail:
            suspect(context, node)
    if suspects and any(node.pfail for node in suspects):
        for node in suspects:
            fail_if_quorum(context, node)
        _notify_voters(context)


def suspect(context: Context, node: Node) -> None:
    """Mark `node` PFAIL."""
    context.log(Level.DEBUG, f"*** NODE {name_of(node)} possibly failing")
    context.record(changes.suspected(node.id))
    context.view.set_failure(node, pfail=True)
    context.changed()


def begin_restart_grace(context: Context, node: Node) -> None:
    """Treat a node that has exited as failing before its timeout. A FAIL about it may have arrived first."""
    node.failure.is_in_restart_grace = True
    if node.fail:
        context.persist()
    else:
        suspect(context, node)


def _notify_voters(context: Context) -> None:
    """Report a new PFAIL now, instead of with the next routine ping.

    All voters report to the same few, which then have a majority one round trip after the timeout. If each
    reported to all, each would also broadcast the FAIL, and the packets would grow with the square of the
    cluster's size.
    """
    view = context.view
    if view.votes(view.myself):
        voters = [node for node in view.others() if view.votes(node) and not node.is_failing]
        for node in sorted(voters, key=lambda node: node.id)[:NOTIFIED_VOTERS]:
            pings.send_ping(context, node)


def receive_reports(context: Context, sender: Node, entries: Iterable[GossipEntry]) -> None:
    """Record a voter's failure reports and check them for a quorum, or a replica's report on its primary."""
    if sender.primary is not None:
        primary_id = sender.primary.id
        sender.failure.has_lost_primary = any(
            entry.node == primary_id and entry.is_failing for entry in entries
        )
    _find_missed_fails(context, sender, entries)
    if not context.view.votes(sender):
        return
    for entry in entries:
        node = context.view.nodes.get(entry.node)
        if node is None or node.is_myself:
            continue
        if entry.is_failing:
            node.failure.reports[sender.id] = context.now_ms
            # Only the node's own shard may turn PFAIL into FAIL before the node timeout.
            if not node.failure.is_in_restart_grace:
                fail_if_quorum(context, node)
        else:
            node.failure.reports.pop(sender.id, None)


def _find_missed_fails(context: Context, sender: Node, entries: Iterable[GossipEntry]) -> None:
    """Remember which failed nodes the sender only suspects, for example because it was down at the FAIL.

    It needs a quorum of fresh reports, but routine gossip omits a failed node without slots or a link.
    """
    if not context.view.failing:
        return
    if failed := {node.id for node in context.view.failing if node.fail}:
        sender.failure.awaited_reports = {
            entry.node for entry in entries if entry.node in failed and NodeFlag.PFAIL in entry.flags
        }


def reporters_of(node: Node, now_ms: int, node_timeout_ms: int) -> list[str]:
    """The nodes whose failure reports about `node` are still valid; expired ones are dropped."""
    oldest_ms = now_ms - REPORT_VALIDITY_FACTOR * node_timeout_ms
    reports = node.failure.reports
    for reporter in [reporter for reporter, at_ms in reports.items() if at_ms < oldest_ms]:
        del reports[reporter]
    return list(reports)


def expire_reports(context: Context) -> None:
    """Drop the old failure reports. While a node has any, gossip spares us no ping to it."""
    for node in context.view.nodes.values():
        if node.failure.reports:
            reporters_of(node, context.now_ms, context.settings.node_timeout_ms)


def fail_if_quorum(context: Context, node: Node) -> None:
    """Change PFAIL to FAIL if a majority of the voters agrees.

    How it arises: a node cannot distinguish a dead peer from a broken network path.
    Why it matters: an isolated node would declare the majority failed and trigger failovers.
    The rule: we must have marked the node PFAIL ourselves, and a majority of the voters
    (including us, if we are one) must report it. Reports expire after two node timeouts, so they all refer to
    about the same time. The FAIL is broadcast, and receivers accept it without counting again: each node's
    window is different, and a replica gets votes only if the voters agree.

    Source: Redis Cluster specification, "Failure detection".
    """
    if not node.pfail or node.fail:
        return
    reporters = [*reporters_of(node, context.now_ms, context.settings.node_timeout_ms), *context.own_vote]
    if not context.view.is_majority(reporters):
        return
    context.log(Level.NOTICE, f"Marking node {name_of(node)} as failing (quorum reached).")
    context.record(changes.failed(node.id, reporters))
    _mark_failed(context, node)
    context.broadcast(Fail(context.header(), node.id))


def receive_fail(context: Context, sender: Node, header: Header, node_id: str) -> None:
    """Accept a FAIL message, unless it is about this node or outdated.

    A primary sends FAIL about itself to be replaced, after a restart with no or old data. With FORCE_ACK, it
    has chosen us for a forced failover. That needs no FAIL flag, which would stop the other shards too.
    """
    node = context.view.nodes.get(node_id)
    if node is sender:
        sender.failure.is_self_declared = True
        if MessageFlag.FORCE_ACK in header.message_flags:
            return
    if node is None or node.is_myself or node.fail or _is_outdated(context, node, header):
        return
    context.log(Level.NOTICE, f"FAIL message received from {name_of(sender)} about {name_of(node)}")
    context.record(changes.failed(node.id))
    _mark_failed(context, node)


def _is_outdated(context: Context, node: Node, header: Header) -> bool:
    """Whether a FAIL message is about a failure from which `node` has recovered.

    How it arises: the message was on its way while a primary returned. Or a candidate has missed that return,
    and repeats its FAIL with each request for votes.
    Why it matters: the flag lets us vote, and the winner would lack what the primary has written since.
    The rule: we ignore any FAIL about a primary that has just returned from a clean stop, and a repeated one
    about a primary that answers our pings.
    Why it ends: a new failure needs a majority of voters that do not reach the primary. They accept both.
    """
    if _has_just_resumed(context, node):
        return True
    answers = node.link is not None and node.link.pongs > 0 and not node.pfail
    return answers and MessageFlag.REPEATED in header.message_flags


def record_return(context: Context, sender: Node, header: Header, *, had_resumed: bool) -> bool:
    """Clear the failure flags of a primary that is back from a clean stop. Return whether that is news.

    This cannot wait for a PONG. The primary takes our reply to its own ping as a promise that we will
    neither vote to replace it, nor win with votes that we have asked for.
    `had_resumed` is the value of `Node.has_resumed` before this header.
    """
    if MessageFlag.RESUMED not in header.message_flags:
        return False
    is_news = not had_resumed or _has_exited_since_return(sender)
    if is_news:
        sender.failure.resumed_ms = context.now_ms
        sender.failure.down_alone_since_ms = None
    if sender.is_failing and _has_just_resumed(context, sender):
        if sender.fail:
            _log_running_again(context, sender)
        mark_recovered(context, sender)
    return is_news


def _has_exited_since_return(node: Node) -> bool:
    refused_ms = node.connection.refused_ms
    resumed_ms = node.failure.resumed_ms
    return refused_ms is not None and resumed_ms is not None and refused_ms > resumed_ms


def _has_just_resumed(context: Context, node: Node) -> bool:
    """Whether `node` is back from a clean stop, and has not timed out, exited or asked to be replaced."""
    resumed_ms = node.failure.resumed_ms
    if resumed_ms is None or context.now_ms >= resumed_ms + context.settings.node_timeout_ms:
        return False
    return context.view.has_live_link(node) and not node.failure.is_self_declared


def _log_running_again(context: Context, node: Node) -> None:
    context.log(Level.NOTICE, f"Clear FAIL state for node {name_of(node)}: master is running again.")


def _mark_failed(context: Context, node: Node) -> None:
    assert not node.is_myself, "only its peers mark a node FAIL"
    context.view.set_failure(node, fail=True)
    node.failure.failed_at_ms = context.now_ms
    context.changed()
    context.persist()


def receive_pong(context: Context, node: Node) -> None:
    """Handle a PONG on our link to `node`. It always clears PFAIL, and may clear FAIL."""
    node.failure.is_self_declared = False
    for replica in node.replicas:
        replica.failure.has_lost_primary = False
    if node.pfail:
        mark_recovered(context, node)
    elif node.fail:
        _clear_failed(context, node)


def _clear_failed(context: Context, node: Node) -> None:
    """Clear FAIL for a node that is reachable again.

    A node without slots is cleared at once, since no failover can depend on its flag. For a primary with
    slots, an election may be in progress. It is cleared only if it still has its slots after two node
    timeouts. The FAIL of a fast failover is cleared sooner, because its election started at once.

    Two flags are cleared at once, because an election could now depose a primary that is about to serve:
    one from our nodes.conf, which may be of any age, and one for a primary that is back from a clean stop.

    Source: Redis Cluster specification, "Failure detection".
    """
    undo_ms = UNDO_FACTOR * context.settings.node_timeout_ms
    if node.failure.is_in_restart_grace:
        undo_ms = min(undo_ms, EARLY_UNDO_MS)
    if not node.owns_slots:
        what = "replica" if node.is_replica else "master without slots"
        context.log(Level.NOTICE, f"Clear FAIL state for node {name_of(node)}: {what} is reachable again.")
    elif node.has_resumed or node.failure.failed_at_ms is None:
        _log_running_again(context, node)
    elif context.now_ms - node.failure.failed_at_ms > undo_ms:
        context.log(
            Level.NOTICE,
            f"Clear FAIL state for node {name_of(node)}: "
            "is reachable again and nobody is serving its slots after some time.",
        )
    else:
        return
    mark_recovered(context, node)


def clear_after_promotion(context: Context, node: Node) -> None:
    """Clear a FAIL flag that `node` got as a replica. If it is still silent, it times out again.

    When a partition heals, a replica can win an election before its PONG arrives. As a primary it would keep
    the flag for two node timeouts, and its own replicas would replace it, one after the other.
    """
    if node.fail and not node.connection.is_refused:
        context.log(Level.NOTICE, f"Clear FAIL state for node {name_of(node)}: it has become a master.")
        mark_recovered(context, node)


def mark_recovered(context: Context, node: Node) -> None:
    """Clear the PFAIL or FAIL flag of `node`."""
    context.record(changes.recovered(node.id))
    context.view.set_failure(node)
    node.failure.is_in_restart_grace = False
    context.changed()
    context.persist()

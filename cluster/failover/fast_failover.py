"""Failover without the node timeout, for a process that has exited.

How it arises: a process crashes or stops on a machine that keeps running. The kernel closes its connections
and refuses new ones. A paused process, a slow command and a lossy network do neither.
Why it matters: the node timeout exists to tell a slow node from a dead one. Here it only prolongs the outage.
The rule:
- A peer has exited if our link to it was up, both links are now closed, and its bus port refuses us. We mark
  it PFAIL at once, and voters report that to its shard. Until the node timeout passes, the flag is *early*,
  and the peer is in its restart grace.
- Only a member of that shard turns early reports into FAIL, with the usual majority. For a primary, it must
  be a replica that can take over now and misses no write that it knows of.
- An early flag does not count for the cluster state or for replica migration, and it is not saved. So if no
  replica takes over, the node still has the whole node timeout to restart.
- With `cluster-fast-failover auto`, a primary is suspected early only if its last header has allowed that.
  It does not with an AOF, which may have writes that no replica has, except in durable mode. Nor does it when
  it stops cleanly: a restart must not move the role, and with it the vote, to another machine.
- A snapshot brings writes back too, so the replica must know of it, and save as much (see saved_writes.py).
- A proxy can refuse for a node that runs on. That node has lost its links too, and stops serving (see
  cluster_state.py).
Why it ends: the node timeout runs all the while, and then the rules of failure_detection.py apply.

The packets are ordinary gossip and FAIL messages. Redis and Valkey nodes vote in the election, but they send
no early reports. Their headers allow nothing, so with `auto` they get the whole node timeout.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import MessageType
from shoal.cluster.effects import Level
from shoal.cluster.failover import election, saved_writes
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.health import records
from shoal.cluster.membership import failure_detection, pings
from shoal.cluster.state.context import Context, name_of
from shoal.cluster.state.node import Node
from shoal.cluster.state.positions import Order

SIBLING_WAIT_MS = 200
"""How long a replica waits for the final offsets of its siblings. One may be paused, or be a Redis node."""
SAME_EXIT_MS = 1000
"""A primary link that closed this long before the bus link was already broken when the primary exited."""


def suspect_if_exited(context: Context, node: Node) -> None:
    """Mark `node` early if it has exited."""
    if node.failure.is_in_restart_grace or not _has_exited(context, node):
        return
    if node.pfail or context.now_ms >= failure_detection.timeout_at_ms(context, node):
        return
    context.log(Level.NOTICE, f"Node {name_of(node)} has closed its links and refuses connections.")
    failure_detection.begin_restart_grace(context, node)
    shard = _shard_of(node)
    if context.view.votes(context.myself) or context.myself in shard:
        for member in shard:
            pings.send_ping(context, member, MessageType.PONG)


def advance(context: FailoverContext) -> None:
    """Mark the exited members of our own shard FAIL, if a majority agrees. Runs after every event."""
    for node in _shard_of(context.myself):
        if node.connection.is_refused and _has_exited(context, node):
            suspect_if_exited(context, node)
            is_suspected_early = node.failure.is_in_restart_grace and node.pfail
            if is_suspected_early and (node.is_replica or _can_replace(context, node)):
                failure_detection.fail_if_quorum(context, node)
        elif node.failure.is_in_restart_grace and not _may_skip_timeout(context, node):
            failure_detection.mark_recovered(context, node)  # it was suspected while we took it for a replica


def _shard_of(node: Node) -> list[Node]:
    primary = node.shard_primary
    return [primary, *primary.replicas]


def _has_exited(context: Context, node: Node) -> bool:
    """Whether `node` refuses us and has no connection to us left.

    A refusal alone proves nothing: a firewall or a full accept queue can cause one. And the primary link
    closes only after we have read all of the replication stream, so our offset is then final.
    """
    return (
        node.connection.is_refused
        and _may_skip_timeout(context, node)
        and node.connection.inbound_link not in context.view.links
        and not (node is context.myself.primary and context.primary_link_up)
        and failure_detection.may_suspect(context, node)
    )


def _may_skip_timeout(context: Context, node: Node) -> bool:
    """Whether `cluster-fast-failover` lets us suspect this node as soon as it has exited."""
    if context.settings.fast_failover == "auto":
        return node.is_replica or node.allows_early_replacement
    return context.settings.fast_failover == "yes"


def _can_replace(context: FailoverContext, primary: Node) -> bool:
    """Whether to take over now. If we may lack writes, the primary gets its chance to restart with them."""
    if not _has_all_known_writes(context, primary) or saved_writes.may_have_missed_snapshot(context, primary):
        return False
    if not (context.may_take_over_early and election.can_start(context)):
        return False
    refused_ms = primary.connection.refused_ms
    has_waited = refused_ms is not None and context.now_ms >= refused_ms + SIBLING_WAIT_MS
    return election.knows_final_offsets(context) or has_waited


def _has_all_known_writes(context: FailoverContext, primary: Node) -> bool:
    """Whether we have followed the primary until its exit, and have all that it has announced."""
    return (
        context.primary_link_lost_offset >= primary.replication_offset
        and records.compare(context, records.of_primary(context)) is not Order.BEHIND
        and context.primary_link_lost_ms > primary.contact.ping_sent_ms - SAME_EXIT_MS
    )

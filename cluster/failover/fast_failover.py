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
- A primary with an AOF may have writes that no replica has, and brings them back when it restarts. So with
  `cluster-fast-failover auto`, a primary is suspected early only if its own headers have allowed that. It
  allows it without an AOF, and in durable mode, where a replica has every acknowledged write.
- A snapshot brings writes back too. So a primary moves its shard's record to the position of each one.
  The voters pass that on to a replica that was cut off, ahead of the reports that it needs.
- A primary in a crash loop is back before each timeout, but serves nobody. Once the loop has lasted a node
  timeout, it has had its chance to restart, and a replica takes over at its next exit.
- A winner takes over its predecessor's vote. So if an idle cluster is stopped node by node, the majority
  would move to the replicas, and the former primaries could not start without them. The primary whose stop
  would move it gets the whole node timeout, unless an earlier successor is asked to write.
- A proxy can refuse for a node that runs on. That node has lost its links too, and stops serving (see
  cluster_state.py).
Why it ends: the node timeout runs all the while, and then the rules of failure_detection.py apply.

The packets are ordinary gossip and FAIL messages. Redis and Valkey nodes vote in the election, but they send
no early reports. Their headers allow nothing, so with `auto` they get the whole node timeout.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import MessageType
from shoal.cluster.effects import Level
from shoal.cluster.failover import election
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.health import leader, records
from shoal.cluster.membership import failure_detection, pings
from shoal.cluster.membership.links import MIN_STABLE_UPTIME_MS
from shoal.cluster.state.context import Context, name_of
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Node
from shoal.cluster.state.positions import Order

SIBLING_WAIT_MS = 200
"""How long a replica waits for the final offsets of its siblings. One may be paused, or be a Redis node."""
SAME_EXIT_MS = 1000
"""A primary link that closed this long before the bus link was already broken when the primary exited."""
CRASH_LOOP_EXITS = 3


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
                _fail_early(context, node)
        elif node.failure.is_in_restart_grace and not _may_skip_timeout(context, node):
            failure_detection.mark_recovered(context, node)  # it was suspected while we took it for a replica


def _fail_early(context: Context, node: Node) -> None:
    if node.is_primary and _is_cluster_stopping(context, node):
        context.record_own(Kind.NO_ELECTION, "waits for the node timeout: the cluster seems to be stopping")
    else:
        failure_detection.fail_if_quorum(context, node)


def announce_snapshot(context: Context) -> None:
    """Announce our offset, so that a replica which lags behind the snapshot lets us restart from it."""
    if context.settings.allows_early_replacement and not context.is_durable:
        leader.update_position(context)
        for replica in context.myself.replicas:  # an earlier release reads only the header
            pings.send_ping(context, replica, MessageType.PONG)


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
        return node.is_replica or node.allows_early_replacement or _is_in_crash_loop(context, node)
    return context.settings.fast_failover == "yes"


def _is_in_crash_loop(context: Context, node: Node) -> bool:
    """Whether the node has kept exiting for a node timeout, up to its latest exit or its return from that."""
    connection = node.connection
    if connection.exits < CRASH_LOOP_EXITS:
        return False
    last_ms = connection.refused_ms or connection.returned_ms
    assert connection.first_exit_ms is not None and last_ms is not None, "the node has exited"
    return last_ms - connection.first_exit_ms >= context.settings.node_timeout_ms


def crash_looping_nodes(context: Context) -> list[str]:
    """Return the IDs of the peers in a crash loop, until they have stayed up or down for long enough."""
    since_ms = context.now_ms - max(context.settings.node_timeout_ms, MIN_STABLE_UPTIME_MS)
    restarted = (node for node in context.view.others() if _has_returned_since(node, since_ms))
    return sorted(node.id for node in restarted if _is_in_crash_loop(context, node))


def _has_returned_since(node: Node, since_ms: int) -> bool:
    return node.connection.returned_ms is not None and node.connection.returned_ms > since_ms


def _can_replace(context: FailoverContext, primary: Node) -> bool:
    """Whether to take over now. If we lack writes, the primary gets its chance to restart with them."""
    is_up_to_date = (
        context.primary_link_lost_offset >= primary.replication_offset
        and records.compare(context, records.of_primary(context)) is not Order.BEHIND
        and context.primary_link_lost_ms > primary.contact.ping_sent_ms - SAME_EXIT_MS
    )
    refused_ms = primary.connection.refused_ms
    has_waited = refused_ms is not None and context.now_ms >= refused_ms + SIBLING_WAIT_MS
    return (
        (is_up_to_date or _is_in_crash_loop(context, primary))
        and context.may_take_over_early
        and election.can_start(context)
        and (election.knows_final_offsets(context) or has_waited)
    )


def _is_cluster_stopping(context: Context, primary: Node) -> bool:
    """Whether our primary has stopped, and half of the shards have just lost one and had no write since.

    Redis would elect nobody now, because it would have replaced none of these primaries yet.
    """
    view = context.view
    if context.settings.fast_failover != "auto" or not view.voters.is_primaries:
        return False
    # A primary without files announces no stop. So a kill counts too, while its record is closed.
    if not (primary.has_announced_stop or primary.is_volatile):
        return False
    assert primary.connection.refused_ms is not None, "it has exited"
    since_ms = primary.connection.refused_ms - context.settings.node_timeout_ms
    exited = {
        node.shard_id for node in view.others() if node.is_primary and _has_exited_since(node, since_ms)
    }
    idle = {shard for shard, record in view.records.items() if record.is_closed and shard in exited}
    return primary.shard_id in idle and not view.is_majority_where(lambda voter: voter.shard_id not in idle)


def _has_exited_since(node: Node, since_ms: int) -> bool:
    return node.connection.refused_ms is not None and node.connection.refused_ms > since_ms

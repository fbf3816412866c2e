"""Tells whether a shutdown would destroy the only copy of acknowledged writes.

How it arises: the AOF fails, so the latest writes are only in memory. Then the shard's other nodes are lost.
Why it matters: the natural repair is to stop the node and enlarge its volume.
The rule: the node refuses to exit unless another node has those writes. A replica relies on its primary,
whatever the state of that node's disk. A primary relies only on a replica that reports no fault. So if all
nodes of a shard are stopped at once on full disks, the primary stays.

A node with only snapshots needs no such rule: it never exits after its final snapshot has failed.
"""

from __future__ import annotations

from shoal.node.server.persistence.aof_state import AofMode, AofState
from shoal.node.server.replication.replication import Replication
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.disk_watch import NO_RESPONSE


def why_only_in_memory(context: ServerContext, aof: AofState, replication: Replication) -> str:
    """Return the disk fault that leaves the only copy of some writes in memory, or an empty string."""
    fault = _aof_fault(context, aof)
    if not fault or _is_spare(context):
        return ""
    if replication.primary_link is None:
        has_other_copy = _has_current_replica(context, replication)
    else:
        has_other_copy = _has_current_primary(context, replication)
    return "" if has_other_copy else fault


def _aof_fault(context: ServerContext, aof: AofState) -> str:
    if aof.state is AofMode.OFF:
        return ""
    if aof.error is not None:
        return aof.error
    if context.disk_watch.is_hung and (aof.synced < aof.appended or not aof.is_whole):
        return NO_RESPONSE
    if not (aof.is_whole or aof.last_rewrite_ok):
        return "it cannot be created"
    return ""


def _is_spare(context: ServerContext) -> bool:
    if context.cluster is None or len(context.keyspace):
        return False
    return not context.cluster.view.myself.shard_primary.slot_count


def _has_current_replica(context: ServerContext, replication: Replication) -> bool:
    broken: set[str] = set()
    if (cluster := context.cluster) is not None:
        replicas = cluster.view.myself.replicas
        broken = {node.id for node in replicas if node.is_failing or cluster.is_broken(node)}
    return any(
        replica.has_applied(replication.history.offset) and replica.node_id not in broken
        for replica in replication.stream.attached
    )


def _has_current_primary(context: ServerContext, replication: Replication) -> bool:
    """Whether our primary runs, and has all that we have. The link to a dead machine may stay up for long."""
    link = replication.primary_link
    assert link is not None
    primary = context.cluster.view.myself.primary if context.cluster is not None else None
    if primary is not None:
        is_current = link.is_connected or primary.replication_offset >= replication.history.offset
        return primary.is_working and is_current
    if not link.is_connected or link.last_seen_ms is None:
        return False
    silent_seconds = (context.keyspace.steady_ms - link.last_seen_ms) / 1000
    return silent_seconds <= 2 * context.config.repl_ping_replica_period

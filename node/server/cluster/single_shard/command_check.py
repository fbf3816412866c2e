"""With `cluster-single-shard`, tells a client that it has reached the wrong node, in a way it understands.

How it arises: clients with and without cluster support send the same commands, so they look alike.
Why it matters: after READONLY, a Sentinel client looks for the primary, but a cluster client keeps its slot
map for ever. MOVED and CLUSTERDOWN are the other way around: they end a Celery worker, for example.
The rule: both kinds look again after a lost connection. So a node closes the connection, without running the
command, wherever a client may have had good reason to take it for a working primary:

1. The node was the primary when the client connected. For a write, it is enough that it was a moment ago.
2. The node cannot serve, and the shard may have a new primary elsewhere. During a short outage, commands wait
   and do not get here (see `cluster/outage.py`).
3. The node is a replica that has not synced yet. It may be a former primary, with writes that were lost.
4. Reads are linearizable, and the client has not sent READONLY. The node is a former primary that has only
   just synced, or it was a spare when the client connected, which ROLE calls a primary too.

Any other write on a replica gets READONLY. A client that keeps writing cannot be one that understands this,
so it then gets MOVED.

The primary endpoint, which tests use, imitates a standalone Redis. So its clients are exempt from rule 1 and
from MOVED.
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.node.commands.spec import Flag
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.gates import READ_ONLY_REPLICA, Gates
from shoal.node.server.state.session import Session

JUST_DEMOTED_MS = 5000
"""Covers the time that a load balancer needs to notice a failover."""
READONLY_GRACE_MS = 1000
"""Covers the rest of a pipeline."""
LOG_INTERVAL_MS = 10_000

_READS_OR_WRITES = int(Flag.READONLY | Flag.WRITE)


def uses_keys(entry: CommandEntry) -> bool:
    """Whether a command reads or writes keys. DBSIZE does not count, because tools read it as a statistic."""
    is_about_data = entry.names_keys or bool(entry.flag_bits & _READS_OR_WRITES)
    return is_about_data and not entry.spec.names_shard_channels and entry.spec.name != "DBSIZE"


def why_unavailable(context: ServerContext, *, is_write: bool) -> str:
    """Why this node cannot serve although the shard may, or an empty string.

    Two of the reasons come from durable mode, in which replicas must confirm each write.
    """
    cluster = context.cluster
    gates = context.gates
    assert cluster is not None
    if not cluster.view.state_ok and (is_write or not cluster.settings.allow_reads_when_down):
        return "The cluster is down"
    if is_write and gates.lacks_durable_replicas:
        # FAIL comes from a majority. Without it, this node may be the one that is cut off.
        is_cut_off = not any(replica.fail for replica in cluster.view.myself.replicas)
        if is_cut_off and cluster.view.myself.replicas:
            return "Too few replicas are connected"
    return gates.durability_problem


def admit(context: ServerContext, session: Session, entry: CommandEntry, *, is_write: bool) -> bool:
    """Decide whether a command may run on this node.

    Returns False if the client is disconnected instead. Raises CommandError for a write on a replica.
    """
    assert context.cluster is not None
    if session.id not in context.sessions:  # such as a timer's, which has no connection to close
        return True
    is_replica = context.cluster.view.myself.is_replica
    if is_replica and _expects_primary(context, session, is_write=is_write):
        session.close_after_reply()
        return False
    if reason := why_unavailable(context, is_write=is_write):
        context.gates.has_refused_command = True
        _log_outage(context, reason)
        session.close_after_reply()
        return False
    # `outage.py` disconnects the clients after a long outage, if any of them may have got an error.
    if context.gates.lacks_durable_replicas and (is_write or entry.script_at):
        context.gates.has_refused_command = True  # with NOREPLICAS
    if is_replica and is_write:
        now_ms = context.keyspace.steady_ms
        session.told_readonly_ms = session.told_readonly_ms or now_ms
        if session.is_on_primary_endpoint or now_ms - session.told_readonly_ms < READONLY_GRACE_MS:
            raise CommandError(READ_ONLY_REPLICA)
    elif is_replica and not _may_read(context, session):
        session.close_after_reply()
        return False
    if is_replica:
        session.readonly = True  # Sentinel clients read from replicas without sending READONLY
        # Once this replica has synced, the client's later reads skip this check.
        session.reads_replica = context.gates.first_sync_ms is not None
    return True


def _may_read(context: ServerContext, session: Session) -> bool:
    """Whether this replica may serve a read.

    Before its first sync it may not, unless a later check answers MASTERDOWN anyway (rule 3). With
    linearizable reads, it refuses the clients that may still take it for the primary (rule 4).
    """
    gates = context.gates
    needs_primary = context.config.cluster_durable_linearizable_reads and not session.readonly
    if needs_primary and _may_pass_for_primary(gates, session):
        return False
    return gates.first_sync_ms is not None or gates.is_stale_replica  # which answers MASTERDOWN


def _may_pass_for_primary(gates: Gates, session: Session) -> bool:
    """Whether the client connected before this node became a replica, or soon after its demotion."""
    if gates.became_replica_ms is not None and session.created_ms <= gates.became_replica_ms:
        return True
    if gates.demoted_ms is None:
        return False
    return gates.first_sync_ms is None or session.created_ms <= gates.first_sync_ms + JUST_DEMOTED_MS


def _expects_primary(context: ServerContext, session: Session, *, is_write: bool) -> bool:
    """Whether the client connected while this node was the primary, or for a write, just after that."""
    demoted_ms = context.gates.demoted_ms
    if demoted_ms is None or session.is_on_primary_endpoint:
        return False
    return session.created_ms <= demoted_ms + (JUST_DEMOTED_MS if is_write else 0)


def _log_outage(context: ServerContext, reason: str) -> None:
    """Log why clients are disconnected, at most once in LOG_INTERVAL_MS."""
    statistics = context.statistics
    now_ms = context.keyspace.steady_ms
    if now_ms >= statistics.next_outage_log_ms:
        statistics.next_outage_log_ms = now_ms + LOG_INTERVAL_MS
        context.log(Level.WARNING, f"Disconnecting clients, so that they look for the primary. {reason}.")

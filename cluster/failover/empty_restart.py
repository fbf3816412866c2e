"""A primary that restarts empty stays silent, so that a replica with the data can take over.

How it arises: a supervisor restarts a primary that has no persistence, or has lost its disk, within the node
timeout. The primary still owns its slots but has no keys.
Why it matters: no node detects a failure. The replicas sync from the empty primary and so delete the last
copies of the data.
The rule: while `view.awaiting_failover` is set, the primary serves no keys, refuses PSYNC and sends nothing
on the cluster bus. Its peers fail it over, and the winner's claim makes it a replica, which ends the silence.
The silence also ends once every replica has reported an offset no greater than the primary's. There is
nothing to save then: the whole shard restarted empty.
Why it ends: after three node timeouts plus the time for an election, the primary serves in any case. No
replica was able to take over, and an empty shard is better than one that stays down.

To its peers the node simply looks down, so this also works among Redis and Valkey nodes. If the replicas do
not know its address, it has to find them (see probes.py).
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.failover import election
from shoal.cluster.membership import links
from shoal.cluster.state.context import Context

GRACE_TIMEOUTS = 3


def start_silence_if_empty(context: Context) -> None:
    """At startup: go silent if this primary has slots and replicas but no keys.

    Durable mode has a stronger rule, for which the node must answer (see terms.py).
    """
    me = context.myself
    if context.terms is not None or not (me.votes and me.replicas and context.dataset.is_empty()):
        return
    grace_ms = GRACE_TIMEOUTS * context.settings.node_timeout_ms + election.vote_wait_ms(context)
    context.view.awaiting_failover = True
    context.awaiting_failover_until_ms = context.now_ms + grace_ms
    context.log(
        Level.WARNING,
        "This primary owns slots and has replicas, but came back without data: "
        "staying silent so that a replica that has the data can take over.",
    )


def end_silence_if_due(context: Context) -> None:
    """Serve again if no replica has data to save, or if none took over in time."""
    if not context.view.awaiting_failover:
        return
    replicas = context.myself.replicas
    nothing_to_save = bool(replicas) and all(
        replica.data_received_ms and replica.replication_offset <= context.offset for replica in replicas
    )
    if nothing_to_save or not replicas or context.now_ms >= context.awaiting_failover_until_ms:
        links.end_silence(context)
        context.log(Level.NOTICE, "No replica took over: serving again.")
        context.changed(announce=True)
        links.connect_missing(context)

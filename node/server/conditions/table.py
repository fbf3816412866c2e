"""Every condition that keeps a node from serving, with its remedy. Causes come before their consequences.

The columns are a code, what it stops, a message and a remedy. A condition is active while `when` holds and
its message is not empty. One that refuses or delays commands is bound to a name, for `gate_table.py`.
"""

from __future__ import annotations

from shoal.node.server.conditions import health_check as health
from shoal.node.server.conditions import messages, subjects
from shoal.node.server.conditions.condition import Condition, Stops

_FIX_DISK = "Free space in its data directory, or correct the permissions."
_FIX_REPLICAS = "Restore the network from its replicas to its client port, and check their disks and logs."
_START_NODES = "Start the missing nodes, or restore the cluster bus."
_START_SHARD = "Start or reconnect the other nodes of its shard."

# fmt: off
CONDITIONS = (
    (LOADING := Condition(
        "loading", Stops.KEYS, "loading the dataset", "Wait until it has loaded.",
        when=lambda g: g.loading, health=health.delayed)),
    Condition(
        "shutting-down", Stops.KEYS, "shutting down", "Start it again, or send it SHUTDOWN ABORT.",
        when=lambda g: g.pause.shutdown_until_ms or g.pause.shutdown_holds_writes, health=health.delayed),
    (BUSY := Condition(
        "busy-script", Stops.KEYS, "busy with a script", messages.script_remedy,
        when=lambda g: g.is_script_suspended, health=health.in_script)),

    Condition(
        "unsupported-release", Stops.BACKGROUND, messages.unsupported_release,
        "The cluster needs a full stop: stop every node that runs an older release, with its data saved,"
        " and then start them all with this one.",
        nodes=subjects.unsupported_members),
    Condition("no-cluster-yet", Stops.KEYS, messages.outside, messages.outside_remedy),
    Condition("forgotten", Stops.KEYS, messages.forgotten, messages.forgotten_remedy),
    Condition(
        "empty-primary", Stops.KEYS, messages.empty_primary, messages.empty_primary_remedy,
        nodes=subjects.awaited_replicas),
    Condition(
        "loading-replica", Stops.KEYS, messages.loading_replica,
        "Wait until it has loaded. To serve this node's data now, without any newer writes,"
        " stop that replica."),
    Condition("cluster-down", Stops.KEYS, messages.cluster_down, _START_NODES),
    Condition("no-contact", Stops.ROLLOUT, messages.no_contact, _START_NODES),
    (CATCHING_UP := Condition(
        "catching-up", Stops.KEYS, "catching up with the shared state", messages.catching_up_remedy,
        when=lambda g: g.awaits_shared_state and not g.loading, health=health.catching_up)),

    Condition(
        "no-primary", Stops.ROLLOUT, messages.no_primary,
        f"{_START_NODES} If its primary was removed, give it another with CLUSTER REPLICATE.",
        when=lambda g: g.is_primary),
    Condition(
        "cannot-keep-copy", Stops.ROLLOUT, messages.cannot_keep_copy,
        "Move the files *.kept-* out of its data directory, and free space there. To drop those keys instead,"
        " send it CONFIG SET replica-kept-copies 0.",
        when=lambda g: g.is_primary_link_down or g.is_primary),
    Condition("recovering", Stops.ROLLOUT, messages.recovering, messages.replicas_remedy),
    (NOT_IN_SYNC := Condition(
        "not-in-sync", Stops.ROLLOUT, "not in sync with the primary",
        "Wait for the sync. If none begins, start its primary, and check masterauth and the network.",
        when=lambda g: g.is_primary_link_down)),
    Condition(
        "writing-aof", Stops.ROLLOUT, messages.writing_aof, "Wait until it is written.",
        when=lambda g: not g.is_primary),
    Condition(
        "rollout", Stops.ROLLOUT, messages.rollout,
        "Wait, and stop no other node. If this lasts, start the missing nodes, or end the layout's pause."),

    Condition(
        "hung-disk", Stops.BACKGROUND, messages.hung_disk,
        "Repair the volume of its data directory, or replace the node.", health=health.hung_disk),
    (FAILED_AOF := Condition(
        "failed-aof", Stops.SOME, messages.failed_aof, _FIX_DISK,
        when=lambda g: g.aof_error is not None, health=health.failed_aof)),
    (FAILED_SNAPSHOT := Condition(
        "failed-snapshot", Stops.SOME, "cannot save a snapshot", f"{_FIX_DISK} Then send it BGSAVE.",
        when=lambda g: g.cannot_save, health=health.failed_snapshot)),
    Condition(
        "failed-rewrite", Stops.BACKGROUND, messages.failed_rewrite, _FIX_DISK, health=health.failed_rewrite),
    Condition("failed-nodes-conf", Stops.BACKGROUND, messages.unsaved, _FIX_DISK, health=health.unsaved),
    (MEMORY_FULL := Condition(
        "memory-full", Stops.SOME, "maxmemory is reached, and no key may be evicted",
        "Raise maxmemory, choose a maxmemory-policy that evicts, or delete keys.",
        when=lambda g: g.is_out_of_memory)),
    Condition(
        "max-clients", Stops.SOME, messages.max_clients,
        "Close connections, or raise maxclients with CONFIG SET, which needs no other node."),

    Condition(
        "stalled-replica", Stops.BACKGROUND, messages.stalled_replicas, _FIX_REPLICAS,
        when=lambda g: g.is_primary, health=health.without_replicas, nodes=subjects.stalled_replicas),

    # These leave a primary ready. Its pops wait, and a load balancer would close their connections.
    Condition("no-term", Stops.SOME, messages.no_term, _START_SHARD, nodes=subjects.awaited_members),
    (IN_DOUBT := Condition(
        "data-in-doubt", Stops.SOME, messages.in_doubt, messages.replicas_remedy,
        when=lambda g: g.durability_problem, health=health.without_replicas)),
    Condition(
        "stalled-writes", Stops.SOME, "new writes wait, because the replicas confirm nothing", _FIX_REPLICAS,
        when=lambda g: g.confirmations_stalled, health=health.without_replicas,
        nodes=subjects.stalled_replicas),
    (TOO_FEW_REPLICAS := Condition(
        "too-few-replicas", Stops.SOME, messages.too_few_replicas, messages.replicas_remedy,
        when=lambda g: g.is_primary and (g.lacks_durable_replicas or g.lacks_good_replicas),
        health=health.without_replicas)),

    Condition(
        "outside-primary", Stops.SOME, messages.outside_primary,
        "To accept writes, send it REPLICAOF NO ONE.",
        when=lambda g: not g.is_primary, command="REPLICAOF NO ONE"),
    Condition(
        "paused", Stops.SOME, "CLIENT PAUSE holds commands", "Wait, or send it CLIENT UNPAUSE.",
        when=lambda g: g.pause.operator_until_ms, health=health.delayed, command="CLIENT UNPAUSE"),
    Condition(
        "handing-over", Stops.SOME, "writes wait for a manual failover",
        "Wait for its end. Outside a cluster, FAILOVER ABORT ends it.",
        when=lambda g: g.pause.failover_until_ms),
    Condition(
        "first-write", Stops.SOME, messages.first_write, "Start, resume or reconnect those nodes.",
        when=lambda g: g.awaits_open_record and g.cluster_ok, nodes=subjects.awaited_voters),
    (HANDOFF := Condition(
        "handoff", Stops.SOME, messages.overdue_handoff, "Start or reconnect the nodes of both shards.",
        when=lambda g: g.paused_slots, health=health.overdue_handoff)),
    Condition(
        "not-sharing", Stops.BACKGROUND, messages.not_sharing,
        f"{messages.PEER_LOGIN} Then repeat the change.",
        when=lambda g: g.shares_state and not g.awaits_shared_state),
    Condition(
        "no-record-quorum", Stops.BACKGROUND, messages.no_fencing_quorum, _START_NODES,
        nodes=subjects.unreachable_acceptors),
    Condition(
        "crash-loop", Stops.BACKGROUND, messages.crash_loop, "Read that node's log.",
        nodes=subjects.crash_looping_peers),
    Condition(
        "open-election", Stops.BACKGROUND, messages.open_election,
        "Start that replica. If it is gone for good, give up its writes with shoal del-node --force.",
        nodes=subjects.possible_winners),
    Condition("replica-empty", Stops.BACKGROUND, messages.replica_empty, _START_SHARD),
    Condition(
        "replica-too-old", Stops.BACKGROUND, messages.replica_too_old,
        "Start its primary. Or send it CLUSTER FAILOVER FORCE, which loses any writes that it has missed."),
    Condition(
        "stray-keys", Stops.BACKGROUND, messages.stray_keys,
        "Check that the owners of those slots have the data. Then delete these copies with TRIMSLOTS.",
        when=lambda g: not g.loading, slots=subjects.stray_slots),
)
# fmt: on

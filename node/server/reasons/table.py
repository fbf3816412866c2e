"""Every reason for which a node does not serve, with its cure. Causes come before their consequences.

`Reason` explains the columns. A reason that closes a gate has a name here, for `gate_table.py`.
"""

from __future__ import annotations

from shoal.node.server.reasons import health_check as health
from shoal.node.server.reasons import texts
from shoal.node.server.reasons.reason import Reason, Stops

_MEND_DISK = "Free space in its data directory, or correct the permissions."
_START_NODES = "Start the missing nodes, or restore the cluster bus."

# fmt: off
REASONS = (
    (LOADING := Reason(
        "loading", Stops.KEYS, "loading the dataset", "Wait until it has loaded.",
        when=lambda g: g.loading, health=health.delayed)),
    Reason(
        "shutting-down", Stops.KEYS, "shutting down", "Start it again, or send it SHUTDOWN ABORT.",
        when=lambda g: g.pause.shutdown_until_ms, health=health.delayed),
    (BUSY := Reason(
        "busy-script", Stops.KEYS, "busy with a script", texts.cure_script,
        when=lambda g: g.is_script_suspended, health=health.in_script)),

    Reason("no-cluster-yet", Stops.KEYS, texts.outside, texts.cure_outside),
    Reason("forgotten", Stops.KEYS, texts.forgotten, texts.cure_forgotten),
    Reason("empty-primary", Stops.KEYS, texts.empty_primary, texts.cure_empty_primary),
    Reason(
        "loading-replica", Stops.KEYS, texts.loading_replica,
        "Wait until it has loaded. To serve this node's data now, stop that replica."),
    Reason("cluster-down", Stops.KEYS, texts.cluster_down, _START_NODES),
    Reason("no-contact", Stops.ROLLOUT, texts.no_contact, _START_NODES),
    (CATCHING_UP := Reason(
        "catching-up", Stops.KEYS, "catching up with the shared state", texts.cure_catching_up,
        when=lambda g: g.awaits_records and not g.loading, health=health.catching_up)),

    Reason("no-primary", Stops.ROLLOUT, texts.no_primary, _START_NODES, when=lambda g: g.is_primary),
    Reason(
        "cannot-keep-copy", Stops.ROLLOUT, texts.cannot_keep_copy,
        "Move the files *.kept-* out of its data directory, and free space there. To drop those keys instead,"
        " send it CONFIG SET replica-kept-copies 0.",
        when=lambda g: g.is_primary_link_down),
    Reason("recovering", Stops.ROLLOUT, texts.recovering, texts.cure_replicas),
    (NOT_IN_SYNC := Reason(
        "not-in-sync", Stops.ROLLOUT, "not in sync with the primary",
        "Wait for the sync. If none begins, start its primary, and check masterauth and the network.",
        when=lambda g: g.is_primary_link_down)),
    Reason(
        "writing-aof", Stops.ROLLOUT, texts.writing_aof, "Wait until it is written.",
        when=lambda g: not g.is_primary),
    Reason(
        "rollout", Stops.ROLLOUT, texts.rollout,
        "Wait, and stop no other node. If this lasts, start the missing nodes, or end the layout's pause."),

    (FAILED_AOF := Reason(
        "failed-aof", Stops.SOME, lambda parts: f"cannot write the AOF: {parts.gates.aof_error}", _MEND_DISK,
        when=lambda g: g.aof_error is not None, health=health.failed_aof)),
    (FAILED_SNAPSHOT := Reason(
        "failed-snapshot", Stops.SOME, "cannot save a snapshot", f"{_MEND_DISK} Then send it BGSAVE.",
        when=lambda g: g.cannot_save, health=health.failed_snapshot)),
    Reason("failed-rewrite", Stops.UPKEEP, texts.failed_rewrite, _MEND_DISK, health=health.failed_rewrite),
    Reason("failed-nodes-conf", Stops.UPKEEP, texts.unsaved, _MEND_DISK, health=health.unsaved),
    (MEMORY_FULL := Reason(
        "memory-full", Stops.SOME, "maxmemory is reached, and no key may be evicted",
        "Raise maxmemory, choose a maxmemory-policy that evicts, or delete keys.",
        when=lambda g: g.is_out_of_memory)),
    Reason(
        "max-clients", Stops.SOME, texts.max_clients,
        "Close connections, or raise maxclients with CONFIG SET, which needs no other node."),

    # These leave a primary ready. Its pops wait, and a load balancer would close their connections.
    (IN_DOUBT := Reason(
        "data-in-doubt", Stops.SOME, texts.in_doubt, texts.cure_replicas,
        when=lambda g: g.durability_problem, health=health.without_replicas)),
    (TOO_FEW_REPLICAS := Reason(
        "too-few-replicas", Stops.SOME, texts.too_few_replicas, texts.cure_replicas,
        when=lambda g: g.is_primary and (g.lacks_durable_replicas or g.lacks_good_replicas))),

    Reason(
        "outside-primary", Stops.SOME, texts.outside_primary, "To accept writes, send it REPLICAOF NO ONE.",
        when=lambda g: not g.is_primary),
    Reason(
        "paused", Stops.SOME, "CLIENT PAUSE holds commands", "Wait, or send it CLIENT UNPAUSE.",
        when=lambda g: g.pause.operator_until_ms, health=health.delayed),
    Reason(
        "handing-over", Stops.SOME, "writes wait for a manual failover",
        "Wait for its end. Outside a cluster, FAILOVER ABORT ends it.",
        when=lambda g: g.pause.failover_until_ms),
    (HANDOFF := Reason(
        "handoff", Stops.SOME, texts.overdue_handoff, "Start or reconnect the nodes of both shards.",
        when=lambda g: g.paused_slots)),
    Reason(
        "not-sharing", Stops.UPKEEP, texts.not_sharing, f"{texts.PEER_LOGIN} Then repeat the change.",
        when=lambda g: g.shares_state and not g.awaits_records),
)
# fmt: on

"""The `replication` section of INFO."""

from __future__ import annotations

from shoal.node.server.replication.primary_link import PrimaryLink
from shoal.node.server.replication.replication import Replication
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.replica import Replica

Fields = list[tuple[str, object]]


def replication_fields(context: ServerContext, replication: Replication) -> Fields:
    """Return the fields with Redis's names, in Redis's order."""
    history, primary_link = replication.history, replication.primary_link
    fields: Fields = [("role", "master" if primary_link is None else "slave")]
    if primary_link is not None:
        fields += _primary_fields(context, primary_link, history.offset)
    fields.append(("connected_slaves", len(replication.stream.attached)))
    if context.config.min_replicas_to_write and context.config.min_replicas_max_lag:
        fields.append(("min_slaves_good_slaves", replication.stream.count_good_replicas()))
    for index, replica in enumerate(replication.stream.attached):
        fields.append((f"slave{index}", _replica_line(replica, context.keyspace.steady_ms)))
    backlog = history.backlog
    return [
        *fields,
        ("master_failover_state", replication.failover.state.value),
        ("master_replid", history.replid),
        ("master_replid2", history.second_replid),
        ("master_repl_offset", history.offset),
        ("second_repl_offset", history.second_offset),
        ("repl_backlog_active", int(backlog is not None)),
        ("repl_backlog_size", context.config.repl_backlog_size),
        ("repl_backlog_first_byte_offset", backlog.first_offset if backlog is not None else 0),
        ("repl_backlog_histlen", len(backlog) if backlog is not None else 0),
    ]


def _primary_fields(context: ServerContext, primary_link: PrimaryLink, offset: int) -> Fields:
    steady_ms = context.keyspace.steady_ms
    incoming = primary_link.incoming
    fields: Fields = [
        ("master_host", primary_link.host),
        ("master_port", primary_link.port),
        ("master_link_status", "up" if primary_link.is_connected else "down"),
        ("master_last_io_seconds_ago", primary_link.silent_seconds(steady_ms)),
        ("master_sync_in_progress", int(incoming is not None)),
        ("slave_read_repl_offset", offset + primary_link.held_bytes),
        ("slave_repl_offset", offset),
    ]
    if incoming is not None:
        fields.append(("master_sync_read_bytes", incoming.received))
    if not primary_link.is_connected:
        fields.append(("master_link_down_since_seconds", (steady_ms - primary_link.down_since_ms) // 1000))
    return [
        *fields,
        ("slave_priority", context.config.replica_priority),
        ("slave_read_only", int(context.config.replica_read_only)),
        ("replica_announced", int(context.config.replica_announced)),
    ]


def _replica_line(replica: Replica, steady_ms: int) -> str:
    state = replica.reported_state
    lag = replica.lag_seconds(steady_ms) if replica.is_online else 0
    return f"ip={replica.host},port={replica.port},state={state},offset={replica.acked_offset},lag={lag}"

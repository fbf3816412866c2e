"""The `replication` section of INFO."""

from __future__ import annotations

from shoal.node.replication.psync_client import LinkState
from shoal.node.server.replication.primary_link import PrimaryLink
from shoal.node.server.replication.replication import Replication
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.replica import Replica


def replication_lines(context: ServerContext, replication: Replication) -> str:
    """Return the fields with Redis's names, in Redis's order."""
    history = replication.history
    primary_link = replication.primary_link
    attached = replication.stream.attached
    if primary_link is None:
        lines = "role:master\r\n"
    else:
        lines = _primary_lines(context, primary_link, replication.reported_link_state, history.offset)
    lines += f"connected_slaves:{len(attached)}\r\n"
    if context.config.min_replicas_to_write and context.config.min_replicas_max_lag:
        lines += f"min_slaves_good_slaves:{replication.stream.count_good_replicas()}\r\n"
    for index, replica in enumerate(attached):
        lines += f"slave{index}:{_replica_line(replica, context.keyspace.steady_ms)}\r\n"
    backlog = history.backlog
    return (
        f"{lines}"
        f"master_failover_state:{replication.failover.state.value}\r\n"
        f"master_replid:{history.replid}\r\n"
        f"master_replid2:{history.second_replid}\r\n"
        f"master_repl_offset:{history.offset}\r\n"
        f"second_repl_offset:{history.second_offset}\r\n"
        f"repl_backlog_active:{int(backlog is not None)}\r\n"
        f"repl_backlog_size:{context.config.repl_backlog_size}\r\n"
        f"repl_backlog_first_byte_offset:{backlog.first_offset if backlog is not None else 0}\r\n"
        f"repl_backlog_histlen:{len(backlog) if backlog is not None else 0}\r\n"
        f"{_loss_lines(context, replication)}"
    )


def _loss_lines(context: ServerContext, replication: Replication) -> str:
    """Shoal's own fields, which appear once this node has discarded writes.

    A full sync does that if the new primary lacks some of our writes (`lost_writes.py`).
    """
    report = replication.lost_writes.last_report
    if report is None:
        return ""
    seconds = max(context.bus_ms - report.unix_ms, 0) // 1000
    return f"discarded_writes:{report.text}\r\ndiscarded_writes_seconds_ago:{seconds}\r\n"


def _primary_lines(context: ServerContext, primary_link: PrimaryLink, state: LinkState, offset: int) -> str:
    """Return the fields with which a replica describes its role and its link to the primary."""
    steady_ms = context.keyspace.steady_ms
    incoming = primary_link.incoming
    is_up = state is LinkState.CONNECTED
    lines = (
        "role:slave\r\n"
        f"master_host:{primary_link.host}\r\n"
        f"master_port:{primary_link.port}\r\n"
        f"master_link_status:{'up' if is_up else 'down'}\r\n"
        f"master_last_io_seconds_ago:{primary_link.silent_seconds(steady_ms)}\r\n"
        f"master_sync_in_progress:{int(state is LinkState.SYNC)}\r\n"
        f"slave_read_repl_offset:{offset + primary_link.held_bytes}\r\n"
        f"slave_repl_offset:{offset}\r\n"
    )
    if incoming is not None:
        lines += f"master_sync_read_bytes:{incoming.received}\r\n"
    if not is_up:
        lines += f"master_link_down_since_seconds:{(steady_ms - primary_link.down_since_ms) // 1000}\r\n"
    return (
        f"{lines}"
        f"slave_priority:{context.config.replica_priority}\r\n"
        f"slave_read_only:{int(context.config.replica_read_only)}\r\n"
        f"replica_announced:{int(context.config.replica_announced)}\r\n"
    )


def _replica_line(replica: Replica, steady_ms: int) -> str:
    state = replica.reported_state
    lag = replica.lag_seconds(steady_ms) if replica.is_online else 0
    return f"ip={replica.host},port={replica.port},state={state},offset={replica.acked_offset},lag={lag}"

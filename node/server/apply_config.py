"""Where CONFIG SET takes effect inside the server.

CONFIG SET calls `Config.change`, which stores the new values and runs the hooks of the changed directives.
Most directives are read on every use and need no hook. The hooks of the others are here, except for:

- sockets, files and the process, in `node/runtime/apply_config.py`;
- the cluster state machine, whose copy is updated by `node/server/cluster/settings.py`;
- the flags in `gates.py`, which update themselves.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from shoal.node.dataset.types.stream_append import NodeLimits
from shoal.node.server.acl.access import AccessControl
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.clients.client_limits import ClientLimits
from shoal.node.server.clients.keyspace_notifications import notify_as_configured
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.config.config import DIRECTIVES, Hook
from shoal.node.server.context import ServerContext
from shoal.node.server.dispatch import Dispatcher
from shoal.node.server.effects import FsyncAof
from shoal.node.server.eviction import Eviction
from shoal.node.server.monitoring.command_logs import CommandLogs
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.replication.replication import Replication

NEVER_SLOW_US = 1 << 62
MIN_SHARED_TIMING_NS = 1_000_000
"""With a slow-command threshold below this, even FAST commands are timed individually."""

_ENCODINGS = (
    "hash-max-listpack-entries",
    "hash-max-listpack-value",
    "set-max-intset-entries",
    "set-max-listpack-entries",
    "set-max-listpack-value",
    "zset-max-listpack-entries",
    "zset-max-listpack-value",
    "list-max-listpack-size",
    "hll-sparse-max-bytes",
)
"""Each has an attribute of the same name in `EncodingLimits`."""

_COMMAND_LOGS = (
    "slowlog-log-slower-than",
    "slowlog-max-len",
    "commandlog-request-larger-than",
    "commandlog-large-request-max-len",
    "commandlog-reply-larger-than",
    "commandlog-large-reply-max-len",
    "latency-monitor-threshold",
)


class ServerParts(Protocol):
    """The parts of a server that react to directives."""

    context: ServerContext
    acl: AccessControl
    aof: AofState
    client_eviction: ClientEviction
    client_limits: ClientLimits
    command_logs: CommandLogs
    dispatcher: Dispatcher
    eviction: Eviction
    pubsub: PubSub
    replication: Replication
    timer: CommandTimer
    tracking: Tracking


def register_server_hooks(server: ServerParts) -> None:
    """Run each hook now, and again after every CONFIG SET that changes one of its directives."""
    context, config = server.context, server.context.config
    hooks: list[tuple[Sequence[str], Hook]] = [
        (["repl-backlog-size"], server.replication.stream.resize_backlog),
        (["requirepass"], lambda: server.acl.set_default_password(config.requirepass)),
        (_COMMAND_LOGS, lambda: _apply_command_logs(server)),
        (_ENCODINGS, lambda: _apply_encodings(context)),
        (["stream-node-max-bytes", "stream-node-max-entries"], lambda: _apply_stream_nodes(context)),
        (["maxmemory", "maxmemory-policy", "lfu-log-factor", "lfu-decay-time"], server.eviction.apply_config),
        (["proto-max-bulk-len", "client-query-buffer-limit"], lambda: _apply_input_limits(context)),
        (["rdb-field-expiry-format"], lambda: _apply_field_expiry_format(context)),
        (["appendfsync"], lambda: _apply_appendfsync(context, server.aof)),
        (["client-output-buffer-limit"], server.client_limits.apply_config),
        (["notify-keyspace-events"], lambda: notify_as_configured(context, server.pubsub)),
        (["maxmemory-clients", "maxmemory"], server.client_eviction.apply_config),
        (["tracking-table-max-keys"], server.tracking.limit_table),
    ]
    for directives, hook in hooks:
        hook()
        config.on_change(directives, hook)


def _apply_command_logs(server: ServerParts) -> None:
    server.command_logs.apply_config()
    slow_us = server.context.config.slowlog_log_slower_than
    spike_ms = server.context.config.latency_monitor_threshold
    server.timer.slow_after_ns = 1000 * min(
        slow_us if slow_us >= 0 else NEVER_SLOW_US, spike_ms * 1000 if spike_ms else NEVER_SLOW_US
    )
    are_shared = server.timer.slow_after_ns >= MIN_SHARED_TIMING_NS
    server.timer.share(server.dispatcher.table.all_entries, shared=are_shared)


def _apply_encodings(context: ServerContext) -> None:
    for name in _ENCODINGS:
        directive = DIRECTIVES[name]
        setattr(context.encoding_limits, directive.attribute, context.config.value(directive))


def _apply_stream_nodes(context: ServerContext) -> None:
    limits = NodeLimits(context.config.stream_node_max_bytes, context.config.stream_node_max_entries)
    context.encoding_limits.stream_nodes = limits


def _apply_input_limits(context: ServerContext) -> None:
    for session in context.sessions.values():
        session.limit_input()


def _apply_field_expiry_format(context: ServerContext) -> None:
    context.keyspace.saves_for_valkey = context.config.rdb_field_expiry_format == "valkey"


def _apply_appendfsync(context: ServerContext, aof: AofState) -> None:
    """On a switch to `always`, make earlier writes durable before the next reply."""
    if aof.is_recording and aof.syncs_always:
        context.effects.append(FsyncAof())

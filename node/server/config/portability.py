"""Warnings about saved files that Redis or Valkey could not load.

Users must be able to return to those servers with their files. If Redis 7.0, the oldest supported version,
would reject a file, the node logs that when it saves the file, well before anyone tries to move.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.persistence.rdb_writer import has_expiring_fields
from shoal.node.server.config.directive_types import Directive

_NEWER = """
    active-defrag-cycle-us aof-rewrite-cpulist availability-zone bgsave-cpulist bio-cpulist
    cluster-announce-client-ipv4 cluster-announce-client-ipv6 cluster-announce-client-port
    cluster-announce-client-tls-port cluster-announce-human-nodename cluster-blacklist-ttl
    cluster-bus-port-protected-mode cluster-compatibility-sample-ratio cluster-config-save-behavior
    cluster-databases cluster-manual-failover-timeout cluster-ping-interval
    cluster-slot-migration-log-max-len cluster-slot-stats-enabled commandlog-execution-slower-than
    commandlog-large-reply-max-len commandlog-large-request-max-len commandlog-reply-larger-than
    commandlog-request-larger-than commandlog-slow-execution-max-len dual-channel-replication-enabled
    events-per-io-thread extended-redis-compatibility hash-seed hide-user-data-from-log
    hotkeys-sampling-percentage hotkeys-top-k hotkeys-window-seconds import-mode
    locale-collate log-format log-timestamp-format lua-enable-insecure-api max-new-connections-per-cycle
    max-new-tls-connections-per-cycle mptcp prefetch-batch-max-size primaryauth primaryuser
    rdb-version-check rdma-bind rdma-completion-vector rdma-port rdma-rx-size repl-mptcp
    replica-full-sync-buffer-limit server-cpulist set-max-listpack-entries set-max-listpack-value
    slot-migration-max-failover-repl-bytes tls-auth-clients-user tls-auto-reload-interval unixsocketgroup
    vset-force-single-threaded-execution
"""
NEWER_DIRECTIVES = frozenset(_NEWER.split())
"""Names that came with later versions of Redis, or with Valkey."""

OWN_DIRECTIVES = frozenset(
    {
        "cluster-durable-linearizable-reads",
        "cluster-durable-replicas",
        "cluster-fast-failover",
        "cluster-migrate-ahead",
        "cluster-secret",
        "cluster-resolve-hostnames",
        "load-commands",
        "metrics-bind",
        "metrics-port",
        "rdb-field-expiry-format",
        "rdb-listpack-format",
    }
)
"""Names that no other server has."""


def best_known_name(directive: Directive[object]) -> str:
    """Return the name or alias that Redis 7.0 knows, or else the directive's own name."""
    return next((name for name in directive.names if name not in NEWER_DIRECTIVES), directive.name)


def hints(names: Iterable[str]) -> list[str]:
    """Return log messages about those of `names` that other servers reject."""
    found = set(names)
    kinds = (("Redis 7.0 does", found & NEWER_DIRECTIVES), ("Redis and Valkey do", found & OWN_DIRECTIVES))
    return [
        f"directives that {servers} not know: {', '.join(sorted(unknown))}"
        for servers, unknown in kinds
        if unknown
    ]


def data_hint(keyspace: Keyspace, *, as_rdb: bool = True) -> str | None:
    """Return a log message if some servers could not load a file with this dataset."""
    if not has_expiring_fields(keyspace):
        return None
    if not as_rdb:
        servers, advice = "Redis before 7.4 and Valkey before 9.0", ""
    elif keyspace.saves_for_valkey:
        servers, advice = (
            "Valkey before 9.0 and any Redis",
            " For Redis 7.4 and later, set rdb-field-expiry-format to redis.",
        )
    else:
        servers, advice = (
            "Redis before 7.4 and any Valkey",
            " For Valkey 9, set rdb-field-expiry-format to valkey.",
        )
    return f"The file will have hash fields with a TTL: {servers} cannot load it.{advice}"

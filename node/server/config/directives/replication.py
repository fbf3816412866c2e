"""Directives for replication.

The older `slave` names are aliases, and so are Valkey's names for `masterauth` and `masteruser`.
"""

from __future__ import annotations

from shoal.node.server.config.directive_syntax import PrimaryOf
from shoal.node.server.config.directive_types import LONG_MAX, Choice, Integer, Memory, Text, YesNo


class ReplicationDirectives:
    replicaof = PrimaryOf(None, alias="slaveof", mutable=False)
    masterauth = Text(sensitive=True, alias="primaryauth", origin="newer alias")
    masteruser = Text(sensitive=True, alias="primaryuser", origin="newer alias")
    replica_serve_stale_data = YesNo(True, alias="slave-serve-stale-data", shareable=True)
    replica_read_only = YesNo(True, alias="slave-read-only")
    replica_priority = Integer(100, alias="slave-priority", cluster_field="replica_priority")
    replica_announced = YesNo(True, cluster_field="replica_announced")
    replica_announce_ip = Text(alias="slave-announce-ip")
    replica_announce_port = Integer(0, 0, 65535, alias="slave-announce-port")
    replica_kept_copies = Integer(3, 0, 100, origin="shoal")
    replica_ignore_maxmemory = YesNo(True, alias="slave-ignore-maxmemory")
    replica_ignore_disk_write_errors = YesNo(
        False, caveat="none: a replica whose disk fails says so, and goes on as its primary does"
    )
    replica_lazy_flush = YesNo(
        False, alias="slave-lazy-flush", caveat="none: the old dataset is always freed in slices"
    )
    min_replicas_to_write = Integer(0, alias="min-slaves-to-write", shareable=True)
    min_replicas_max_lag = Integer(10, alias="min-slaves-max-lag", shareable=True)

    repl_timeout = Integer(60, 1, shareable=True)
    repl_ping_replica_period = Integer(
        10, 1, alias="repl-ping-slave-period", cluster_field="repl_ping_replica_period_s", shareable=True
    )
    repl_backlog_size = Memory(1 << 20, 1, LONG_MAX, shareable=True)
    repl_backlog_ttl = Integer(3600, 0, LONG_MAX, shareable=True)
    repl_disable_tcp_nodelay = YesNo(False, caveat="none: what a replica is to get is sent at once")
    repl_mptcp = YesNo(False, mutable=False, caveat="none: connections use plain TCP", origin="newer")
    repl_diskless_sync = YesNo(True, shareable=True)
    dual_channel_replication_enabled = YesNo(
        False,
        caveat="none: the stream waits in the primary's backlog while the snapshot is sent",
        origin="newer",
    )
    replica_full_sync_buffer_limit = Memory(
        0,
        0,
        LONG_MAX,
        caveat="none: the stream waits in the primary's backlog until the snapshot is there",
        origin="newer",
    )
    repl_diskless_sync_delay = Integer(5, shareable=True)
    repl_diskless_sync_max_replicas = Integer(0)
    repl_diskless_load = Choice(
        "disabled",
        ("disabled", "on-empty-db", "swapdb", "flush-before-load"),
        refused_while_loading=True,
        caveat="differs: a snapshot is always loaded in memory, and replaces the dataset when complete",
    )
    propagation_error_behavior = Choice(
        "ignore",
        ("ignore", "panic", "panic-on-replicas"),
        caveat="none: after a write that it cannot apply, a replica asks for a full sync",
    )

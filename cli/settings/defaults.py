"""The defaults of the directives that a new node can take from its cluster.

No command tells whether a value was configured, so the tool takes any other value for an operator's choice.
A directive that is missing here always counts as chosen. `cluster-durable-replicas` and
`min-replicas-to-write` are left out for that reason: with them, a new shard refuses writes until it has its
replicas.
"""

from __future__ import annotations

_NAMES_BY_VALUE = {
    "": "cluster-secret locale-collate masterauth masteruser notify-keyspace-events",
    "auto": "cluster-fast-failover",
    "default": "shutdown-on-sigint shutdown-on-sigterm",
    "disabled": "repl-diskless-load",
    "everysec": "appendfsync",
    "ignore": "propagation-error-behavior",
    "ip": "cluster-preferred-endpoint-type",
    "legacy": "log-format log-timestamp-format",
    "mymaster": "cluster-sentinel-name",
    "no": """
        activedefrag aof-disable-auto-gc aof-timestamp-enabled appendonly cluster-allow-reads-when-down
        cluster-bus-port-protected-mode cluster-durable-linearizable-reads cluster-plain-split-transactions
        cluster-replicas-vote cluster-resolve-hostnames cluster-shared-state dual-channel-replication-enabled
        cluster-hide-partial-slot-map extended-redis-compatibility
        hide-user-data-from-log lazyfree-lazy-eviction lazyfree-lazy-expire lazyfree-lazy-server-del
        lazyfree-lazy-user-del lazyfree-lazy-user-flush no-appendfsync-on-rewrite rdb-del-sync-files
        repl-disable-tcp-nodelay replica-ignore-disk-write-errors replica-lazy-flush sanitize-dump-payload
        vset-force-single-threaded-execution
    """,
    "noeviction": "maxmemory-policy",
    "notice": "loglevel",
    "padded": "rdb-listpack-format",
    "redis": "rdb-field-expiry-format",
    "resetchannels": "acl-pubsub-default",
    "strict": "rdb-version-check",
    "sync": "cluster-config-save-behavior",
    "yes": """
        activerehashing aof-load-truncated aof-rewrite-incremental-fsync aof-use-rdb-preamble
        cluster-allow-pubsubshard-when-down cluster-allow-replica-migration cluster-migrate-ahead
        cluster-require-full-coverage cluster-slot-stats-enabled dynamic-hz jemalloc-bg-thread
        latency-tracking rdb-save-incremental-fsync rdbcompression repl-diskless-sync
        replica-ignore-maxmemory replica-read-only replica-serve-stale-data stop-writes-on-bgsave-error
    """,
    "0": """
        cluster-compatibility-sample-ratio cluster-link-sendbuf-limit latency-monitor-threshold
        list-compress-depth maxmemory maxmemory-clients maxmemory-copies
        repl-diskless-sync-max-replicas replica-full-sync-buffer-limit
        slot-migration-max-failover-repl-bytes timeout
    """,
    "1": """
        active-defrag-cycle-min active-expire-effort cluster-migration-barrier hotkeys-sampling-percentage
        hotkeys-window-seconds lfu-decay-time max-new-tls-connections-per-cycle
    """,
    "3": "replica-kept-copies",
    "5": "array-sparse-kmin maxmemory-samples repl-diskless-sync-delay",
    "10": """
        active-defrag-threshold-lower cluster-replica-validity-factor hz lfu-log-factor
        max-new-connections-per-cycle maxmemory-eviction-tenacity min-replicas-max-lag
        repl-ping-replica-period shutdown-timeout array-sparse-kmax
    """,
    "16": "hotkeys-top-k prefetch-batch-max-size",
    "25": "active-defrag-cycle-max",
    "60": "cluster-blacklist-ttl repl-timeout",
    "64": "hash-max-listpack-value set-max-listpack-value zset-max-listpack-value",
    "100": """
        active-defrag-threshold-upper auto-aof-rewrite-percentage stream-idmp-duration stream-idmp-maxsize
        stream-node-max-entries
    """,
    "128": """
        acllog-max-len commandlog-large-reply-max-len commandlog-large-request-max-len
        set-max-listpack-entries slowlog-max-len zset-max-listpack-entries
    """,
    "300": "tcp-keepalive",
    "500": "active-defrag-cycle-us",
    "512": "hash-max-listpack-entries set-max-intset-entries",
    "1000": "active-defrag-max-scan-fields cluster-slot-migration-log-max-len",
    "3000": "hll-sparse-max-bytes",
    "3600": "repl-backlog-ttl",
    "4096": "array-slice-size stream-node-max-bytes",
    "5000": "busy-reply-threshold cluster-manual-failover-timeout",
    "10000": "maxclients slowlog-log-slower-than",
    "15000": "cluster-node-timeout",
    "1000000": "tracking-table-max-keys",
    "1048576": "commandlog-reply-larger-than commandlog-request-larger-than repl-backlog-size",
    "67108864": "auto-aof-rewrite-min-size",
    "104857600": "active-defrag-ignore-bytes",
    "536870912": "proto-max-bulk-len",
    "1073741824": "client-query-buffer-limit",
    "-2": "list-max-listpack-size",
    "3600 1 300 100 60 10000": "save",
    "50 99 99.9": "latency-tracking-info-percentiles",
    "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60": "client-output-buffer-limit",
}

DEFAULTS = {name: value for value, names in _NAMES_BY_VALUE.items() for name in names.split()}

# These rules expect a scrape job named shoal.
groups:
  - name: shoal
    rules:
      # A node cannot report that it is down. This makes rules that test `redis_up == 0` work.
      - record: redis_up
        expr: up{job="shoal"} == 0
        labels: {source: failed_scrape}
      - alert: ShoalNodeDown
        expr: up{job="shoal"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not answer."}
      - alert: ShoalClusterDown
        expr: redis_cluster_state{job="shoal"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} sees the cluster as down."}
      - alert: ShoalNodeNotReady
        expr: shoal_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is not ready, and /ready says why."}
      - alert: ShoalPrimaryWithoutReplica
        # Spares and witnesses are primaries without slots, and need no replica.
        expr: >-
          redis_connected_slaves{job="shoal"} == 0 and on (instance) redis_instance_info{role="master"}
          unless on (instance) shoal_owned_slots == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has no replica that could take over."}
      - alert: ShoalCannotSave
        expr: redis_rdb_last_bgsave_status{job="shoal"} * redis_aof_last_write_status * redis_aof_last_bgrewrite_status == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot write its files."}
      - alert: ShoalMemoryNearlyFull
        expr: >-
          redis_memory_used_bytes{job="shoal"} / (redis_memory_max_bytes > 0) > 0.9
          and on (instance) redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} will soon refuse writes."}
      - alert: ShoalTooManyClients
        expr: redis_connected_clients{job="shoal"} / redis_config_maxclients > 0.9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} will soon refuse connections."}

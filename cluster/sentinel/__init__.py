"""What a node of a single shard needs from the cluster to answer as a Sentinel.

- `reports` spreads each node's link state and priority. Start there.
- `quorums` says whether enough nodes are up for a failover.
- `requested_failover` carries out SENTINEL FAILOVER.
"""

"""With `cluster-single-shard yes`, a cluster of one shard also serves clients that know nothing of clusters.

- `single_shard` sets the gates from the view, and disconnects the clients that cannot stay. Start there.
- `command_check` tells a plain client that it has reached the wrong node.
- `outside_primary` lets a new shard copy the server that it replaces.
- `sentinel_view` describes the shard in Sentinel's terms, and `sentinel_events` publishes its changes.
- `sentinel_failover` holds the client of SENTINEL FAILOVER until the outcome is known.
"""

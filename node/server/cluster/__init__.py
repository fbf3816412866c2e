"""The server's side of cluster mode. The cluster protocol itself is in `shoal.cluster`.

- `cluster_mode` feeds events to the state machine and applies its effects to the server. Start there.
- `served_slots` maintains the table of slots that the compiled dispatcher reads.
- `slot_losses` tells when clients may be left in a slot that has gone.
- `settings` turns directives into the state machine's settings.
- `migrate` and `doubt_log` are the source's side of MIGRATE.
- `imported_keys` and `import_replies` are the target's.
- `home_slots` and `slot_releases` check and answer CLUSTER SETSLOT.
- `replica_links`, `loading_replicas`, `trial_login` and `host_problems` observe what the machine cannot.
- `layout_steps` performs the migrations and resets that the layout controller plans.
- `scan_tickets` lets a SCAN through the proxy survive a failover.
- `outage` decides how long clients wait for a primary that cannot serve.
- `single_shard/` serves plain clients and answers as a Sentinel.
- `peer_links` has the connections to other nodes that the next three use.
- `migration/` moves whole slots atomically.
- `shard_queries/` runs a command on all shards and merges the answers.
- `shared_state/` gives all nodes the same users, functions and directives.

These modules may import `shoal.cluster` and the parts of a server, but not `Server`.
"""

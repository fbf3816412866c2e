"""What a server does for its clients apart from running their commands.

- `access` authenticates them and checks their commands. `revoking` finds subscriptions that a change forbids.
- `blocked_clients` blocks and unblocks. `blocked_on_keys` serves BLPOP, and `blocked_on_replicas` WAIT.
- `pubsub`, `keyspace_notifications` and `tracking` send pushes. `replies` queues replies.
- `client_limits` and `client_eviction` close or delay clients. `reserve` admits a few beyond `maxclients`.
- `client_list` and `client_memory` describe them.

These modules take the `ServerContext` and single parts. They import neither `Server` nor the dispatcher.
"""

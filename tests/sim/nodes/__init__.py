"""Complete nodes in virtual time: the real server, cluster machine, replication and file formats.

Only the runtime is simulated. A seed determines the whole run.

- `cluster` forms a cluster and runs it. Start there.
- `node` performs a server's effects, and `storage` is its disk.
- `network` has the connections and their faults, and `client` sends commands over them.
- `tool` runs `shoal` commands against the nodes.
"""

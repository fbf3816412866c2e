"""Complete nodes in virtual time. Only sockets, files, clocks and trio's scheduler are simulated.

- `cluster` forms a cluster and runs it. Start there.
- `node` is a machine, and `process` is the real `NodeRuntime` on it.
- `system` gives the runtime its clocks and connections. `tasks` stands in for trio.
- `network` has the connections and their faults. `streams` and `bus` connect a process to them.
- `storage` is the disk. `threads` lets a call to it block.
- `gray_faults` has the faults that leave a node alive but useless.
- `client` sends commands, and `tool` runs `shoal` against the nodes.
"""

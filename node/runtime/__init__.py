"""The process around a server: the only code in a node that uses trio, sockets, files, clocks or entropy.

- `main.py` and `startup.py` start `shoal-server`. Read them, then `node.py`, which performs the effects.
- `launcher.py` is the fork server that starts local nodes.
- `embedded.py`, `embedded_clock.py` and `embedded_resets.py` serve the owner of an embedded node.
- `cluster_node.py` extends `node.py` for cluster mode. A standalone node does not import it.
- `cluster_driver.py` feeds bus events and ticks to the cluster state machine.
- `periodic.py` lets the reactor run those ticks and the cron without a task.
- `peer_task_driver.py` runs atomic slot migrations, shard queries and the shared state.
- `link_reserve.py` keeps file descriptors for the links of a growing cluster.
- `apply_config.py` applies the directives that need a socket, a file or the process.
- `shutdown.py` handles SHUTDOWN and signals, and `drain.py` has what they wait for.
- `host.py` answers the server's questions about the process.
- `system.py` has the clocks, tasks and outbound connections, so that the simulator can pass in its own.
- `network/`, `disk/` and `process/` hold the sockets, the files and the process-wide services.

May import all of `node` and `cluster`. Only `startup.py` and `cluster_node.py` import `node.py`; other
modules get the parts that they need.
"""

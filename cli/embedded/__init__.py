"""The public API: servers and clusters that run as child processes of a Python program.

- server.py, cluster.py, single_shard.py: the public classes. Start here.
- group.py, cluster_nodes.py: what all three share, and what the last two do.
- node.py: `shoal.Node`, the public view of a process.
- process.py: one process and its control channel. `shoal.node.runtime.embedded` is the other end.
- faults.py, rules.py: faults on single commands, and recordings.
- directives.py, tls.py: a node's configuration, and its certificates.
- exports.py: the addresses that `shoal run` and the pytest plugin put into environment variables.
- clock.py, snapshots.py, snapshot_reader.py: the nodes' time, and the data that they start with.
- health.py, administration.py, scaling.py, isolation.py: when a cluster is ok; forming and changing it.
- report.py, threads.py, errors.py: diagnostics, support for event loops, and `shoal.Error`.

The docstrings of the public classes and their members are the API's reference on the documentation site.

Only administration.py imports trio at the top, and only following_clients.py imports redis-py there. A single
server needs neither in order to start.
"""

from shoal.cli.embedded.cluster import Cluster
from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.node import Node
from shoal.cli.embedded.server import Server
from shoal.cli.embedded.single_shard import SingleShard

__all__ = ["Cluster", "Error", "Node", "Server", "SingleShard"]

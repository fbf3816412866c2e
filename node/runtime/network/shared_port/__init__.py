"""One plain port for all nodes of a local cluster, so that its URL works while any of them runs.

All nodes hold the same listening sockets. So the port is never free for another program, and a client that
connects while a node dies only waits in the backlog. Just one node accepts at a time, because the connections
of an application should use the same proxy. That node serves them itself, so there is no further hop.

- `request.py`: how `shoal up` and `shoal.Cluster` ask for this.
- `descriptors.py`: how a node that starts gets the sockets.
- `roster.py`: which node accepts.
- `shared_port.py`: the tasks of a node.
- `primary_endpoint.py`: a second shared port, for tests, on which only the primary accepts.
"""

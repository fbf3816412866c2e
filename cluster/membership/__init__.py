"""How nodes find each other, stay in contact and detect failures.

Start with links.py, then pings.py, gossip.py and failure_detection.py.

- contact records the packets that we have exchanged with each node.
- Finding nodes whose addresses have changed: hostnames, probes.
- feigning takes a primary off the bus after an empty restart, and brings it back.
- unsupported keeps nodes of too old a release apart.
- pong_times saves pings in large clusters, forgetting removes a node, and publishing forwards Pub/Sub.
"""

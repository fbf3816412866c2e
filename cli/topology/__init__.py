"""The cluster as the tool sees it: nodes, roles and slot owners.

- views.py: CLUSTER NODES as values. Start here.
- discovery.py, key_counts.py, migrations.py, readiness.py: reading the state of all nodes.
- standalone.py: the same for a node that is not in cluster mode.
- endpoints.py, peers.py, names.py: a node's address for the tool, for other nodes, and as a user gives it.
- liveness.py: whether a node that does not answer is down.
- plain_ports.py, client_ports.py: finding one kind of port from the other.
- health.py, reports.py: redis-cli's checks of the slot map, and their output. The rules are in `diagnosis`.
- conditions.py, outages.py, remedies.py: problems that nodes report in INFO, and what helps.
- slot_plans.py, load_plans.py: which node should get which slots.
- planned.py: the topology after a change.
- creation.py, agreement.py: joining nodes with CLUSTER MEET.

This package may import `network` and `console`.
"""

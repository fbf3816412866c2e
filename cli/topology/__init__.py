"""The cluster as the tool sees it: nodes, roles and slot owners.

- views.py: CLUSTER NODES as values. Start here. info_fields.py does the same for INFO.
- discovery.py, key_counts.py, migrations.py, readiness.py: reading the state of all nodes.
- standalone.py: the same for a node that is not in cluster mode.
- endpoints.py, peers.py, names.py: a node's address for the tool, for other nodes, and as a user gives it.
- liveness.py: whether a node is down, or has lost its disk.
- health.py: redis-cli's checks of the slot map, and their output. The rules are in `diagnosis`.
- conditions.py, remedies.py: problems that nodes report in INFO, and what helps.
- slot_plans.py, replicas.py: which slots and which role a new node should get.
- promotion.py: manual failovers.
- planned.py: the topology after a change.
- creation.py: joining nodes with CLUSTER MEET.
- databases.py, single_shard.py: what clients without cluster support need.

This package may import `network` and `console`. The Python API loads views.py, info_fields.py, slot_plans.py,
databases.py and single_shard.py before it needs trio, so those must not import it.
"""

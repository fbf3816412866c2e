"""The planning and execution behind `shoal fix`, and the repairs of `shoal create --if-needed`.

- plan.py: decides which node gets each broken slot, without I/O. Start here.
- lost_nodes.py: promotes replicas and forgets nodes, for `--fix-with-unreachable-primaries`.
- successors.py: finds the node that replaced a failed migration target.
- stray_keys.py: finds, lists or deletes the keys that a slot's former owner has kept.
- slot_repair.py: executes the plan in an order that is safe to interrupt.
- existing_cluster.py, rejoin.py: wait for a restarted cluster, and find its members that came back empty.
- lost_shards.py, advice.py: decide which of those form a shard again, and what is left to the operator.

This package may import `diagnosis`, `migration`, `observe`, `topology` and `network`.
"""

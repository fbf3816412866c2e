"""Moving slots and their keys while clients keep working.

- slot_mover.py: the five steps of a move. Start here.
- atomic_mover.py: the faster way, for nodes that can move slots by themselves.
- preparation.py, plan_runner.py: checking the cluster, and running a plan across failovers.
- key_mover.py, batches.py: MIGRATE in batches of adaptive size.
- value_comparison.py, conflicts.py: keys that exist on both nodes.
- hidden_keys.py: the keys that Redis does not list outside its own slots.
- sharded_databases.py: the slots that must not move, because of Valkey's databases above 0.
- capacity.py, evictions.py: whether slots will fit on their target, and what their move has evicted.
- replica_check.py: whether a target's replicas are in sync, before it gets keys with MIGRATE.
- other_tools.py: concurrent moves by other tools.
- slot_transactions.py: several SETSLOT commands at once.
- progress.py, announcement.py: the progress for this terminal, and for others, which can also cancel a plan.
- throttle.py: the rate limit, where the source does not keep it.
- interruption.py: what has moved when a plan ends early.

This package may import `values`, `topology`, `network` and `console`.
"""

"""Deciding which slots move, for `reshard`, `rebalance`, `del-node` and `scale`.

These do no I/O:

- planner.py: the rule that every plan follows. Start here.
- request.py: what the planner is asked. draft.py: the slot map on which it works.
- runs.py, large_slots.py: its two ways of moving slots.

These ask the cluster:

- proposal.py: measures a cluster with measurements.py, and plans for it.
- display.py: shows a plan. obstacles.py explains one that stays uneven.
- stages.py: runs a plan that needs the memory which its first moves free.

This package may import `migration`, `observe`, `topology`, `network` and `console`.
"""

"""A cluster that keeps its own layout, with `cluster-seeds` and `cluster-layout`.

- discovery.py, bootstrap.py, initial_topology.py, join.py: how empty nodes find or found their cluster.
- rejoin.py: how a forgotten node comes back.
- specs.py: the layout in force.
- statuses.py, inventory.py: what the nodes know about each other.
- planner.py, with placement.py, decommission.py, resharding.py and zone_spread.py: the next step. controller.py takes it.
- recovery.py: the steps that give up data.
- detach.py: how a replica leaves before its copy goes.
"""

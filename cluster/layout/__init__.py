"""A cluster that keeps its own layout, with `cluster-seeds` and `cluster-layout`.

- calls.py, founding.py, seating.py, joining.py: how empty nodes find or found their cluster.
- returning.py: how a forgotten node comes back.
- specs.py: the layout in force.
- statuses.py, inventory.py: what the nodes know about each other.
- planner.py, with staffing.py, removal.py, resizing.py and spreading.py: the next step. upkeep.py takes it.
- recovery.py: the steps that give up data.
- dismissal.py: how a replica leaves before its copy goes.
"""

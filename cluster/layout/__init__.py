"""A self-managing cluster: nodes with `cluster-seeds` and `cluster-layout` form, heal and resize it.

Every node runs a controller that reconciles the cluster with its desired state. Start with controller.py.

- Desired state: desired_states.py replicates the layout.
- Observe: health.py judges nodes, statuses.py exchanges reports, and observer.py builds an inventory.
- Plan: `planning` turns the inventory into the next step. recovery.py plans the steps that lose data.
- Apply: executor.py takes a step, once detach.py has made it safe to remove a replica.
- Report: readiness.py holds up rolling updates, and eviction_warning.py warns before a shrink.

Nodes find each other through their seeds (discovery.py, hello.py). They then create a cluster (bootstrap.py,
initial_topology.py), enter one (join.py), or return to one that has forgotten them (rejoin.py).

context.py has the state in memory. Values that nodes.conf stores or other protocols read are in `state`.
"""

"""Rolling restarts: `shoal restart --all` restarts one node at a time while the cluster serves.

- procedure.py: the order of the steps, and how an interrupted run resumes. Start here.
- health.py: when the cluster can do without the next node.
- risks.py: the restarts that would lose data or stop clients.
- handover.py: moving a primary's role away and back, also for the restart of a single node.
- restarters.py: how one node is restarted, and the user's command for that.

`commands/restart.py` restarts and upgrades the nodes of `shoal up`.
"""

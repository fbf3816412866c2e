"""Rounds of planned operations: clean stops, starts, failovers, reshards and changes of the membership.

- series.py: runs the operations in overlapping series, and restores the cluster after each. Start here.
- schedule.py: the operations that a seed selects.
- operations.py: chooses the nodes for each operation, and carries it out.
- members.py, tool.py: track the nodes, and run the commands of `shoal`.
- queue_workload.py, queue_checker.py: pushes, pops and deletions, and their checks.
"""

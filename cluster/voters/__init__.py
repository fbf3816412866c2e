"""The nodes that form the cluster's quorums, and the fencing table that they replicate.

- selection.py chooses the voters, and reconfiguration.py changes them by joint consensus.
- absent_owners.py tells a new voter of the failovers that it has missed.
- fencing.py replicates that table, which stops stale leaders and claims. compaction.py keeps it small.

The values that they save are in state/voter_list.py and state/fencing_table.py.
"""

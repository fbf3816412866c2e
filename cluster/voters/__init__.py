"""The nodes that form the cluster's quorums, and the record that they replicate.

- selection.py chooses the voters, and reconfiguration.py changes them by joint consensus.
- keepers.py replicates the cluster record, which fences stale nodes. compaction.py keeps it small.

The values that they save are in state/voter_list.py and state/record.py.
"""

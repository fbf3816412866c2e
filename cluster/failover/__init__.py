"""How the cluster notices a failed primary and replaces it.

Start with failure_detection.py, then election.py (the candidate) and voting.py (the voter).

- Other reasons for an election: fast_failover, manual_failover, empty_restart, resignation.
- Availability: cluster_state, replica_migration.
"""

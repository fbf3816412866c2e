"""How a replica replaces its primary.

Start with election.py (the candidate) and voting.py (the voter). successors.py ranks the replicas, by the
offsets that own_progress.py tracks. reelection.py settles an election whose result is unknown.
unsaved_win.py undoes a win that cannot be saved.

- Reasons for an election, other than a timeout: fast_failover, manual_failover, empty_restart, resignation.
- Keeping a candidate in each shard: replica_migration, shard_data.
- Keeping what a primary has saved: saved_writes.
"""

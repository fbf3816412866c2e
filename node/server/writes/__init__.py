"""Where a write goes after it has run.

- `propagation.py` collects a command's changes and sends them to the AOF and the replicas. Start here.
- `replication_stream.py` keeps the backlog and writes to each `replica.py`.
- `pop_log.py` adds the records of `at-least-once-pops`.
- `failed_writes.py` has the rule for a write that fails half way.
"""

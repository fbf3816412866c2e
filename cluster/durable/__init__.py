"""Durable mode: which node may lead a shard. Start with terms.py, then takeover_quorum.py.

- Which nodes count: shard_nodes, completeness, missing_directive.
- When replicas replace a primary that only they have lost: isolated_primary.
- In a self-managing cluster: term_fencing.
"""

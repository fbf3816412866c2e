"""Search in a cluster. Every shard has all definitions, and indexes its own keys.

- `versions.py` decides which of two definitions of a name is the newer one.
- `spreading.py` takes a change to all shards, at once and later.
- `queries.py` puts a query to all shards.
"""

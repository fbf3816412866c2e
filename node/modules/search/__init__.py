"""Search: the FT commands, over hashes and JSON documents.

`schema/` keeps a `Definition` for each index in the `Catalog`, and `index/` follows the keys. A query
goes through four stages:

1. Parse: `options.py` reads the arguments, and `query/parser.py` the query.
2. Plan: `query/planner.py` looks its terms up, and orders the steps by their cost.
3. Run: `matching.py` runs the steps on one shard.
4. Reply: `searching.py` or `aggregating.py` merges the `rows/` of all shards. An aggregation runs in steps.

`cluster/` takes definitions and queries to the other shards. `showing/`, `suggesting/` and `spelling/` have
what a search page needs, and `hybrid/` has FT.HYBRID.
"""

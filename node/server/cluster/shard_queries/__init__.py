"""Commands without keys that ask all shards. `docs/internals/shard-queries.md` has the design.

- `coordinator` starts and ends the queries of this node's clients. Start there.
- `scatter_gather` follows one query: which slots are still open, and whom to ask for them.
- `channels` are the connections to the primaries.
- `scope` is the other side: what a shard answers for.
"""

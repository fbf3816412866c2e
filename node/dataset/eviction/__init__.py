"""Chooses the keys to evict. `node/server/jobs/eviction.py` decides when to evict.

- `victims.py`: picks keys according to `maxmemory-policy`. Start here.
- `last_access.py`: reads and sets a key's idle time or LFU counter.

The key store records accesses itself. `structures/lfu.py` explains the counters.

May import `Keyspace`, `Database` and the layers below them.
"""

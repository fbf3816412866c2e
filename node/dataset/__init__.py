"""The keys and values of a node. Start with `database.py`, through which commands read and write.

Each layer imports only those listed after it:

- `comparison.py`: whether a key on another server is a copy of ours.
- `snapshot.py`, `digest.py`, `dataset_check.py`: operations on the whole dataset.
- `eviction`: idle times, and choosing keys to evict.
- `keyspace.py`, `database.py`: all databases, and one of them.
- `stored_keys.py`: listing and sampling the keys of a database.
- `storage`, `native`: the key store in pure Python, and compiled.
- `expiry`: finding expired keys and hash fields.
- `keyspace_state.py`: shared state.
- `indexes.py`, `subscriptions.py`, `observers.py`: who hears of changes to keys.
- `types`, then `structures`, then `algorithms`: the value types and their building blocks.

May import `node.resp` and `cluster.slots`.
"""

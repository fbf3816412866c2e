"""Stores the keys of one database. `Database` adds the rules: expiry modes, watchers and events.

- `key_store.py`: keys with their value, expiry and last access. Start here.
- `key_sizes.py`: the memory count.
- `key_cursor.py`: a snapshot's position in a store.
- `records.py`: keys on their way to or from a snapshot.
- `discarded_keys.py`, `discarded_values.py`: deleted keys and large values that are freed in steps.

These classes define the interface and implement it in pure Python. `native/key_store.pyx` is the compiled
implementation. `key_access.py` chooses between them.
"""

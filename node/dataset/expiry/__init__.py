"""Finds expired keys and hash fields.

- `key_expiry.py`: the index of keys by expiry. Start here.
- `field_expiry.py`: deletes or hides the expired fields of a hash.
- `live_fields.py`: the view that hides them.

`Database` uses both on access, and `node/server/jobs/active_expiry.py` drives expiry in the background.

May import the layers below `Database`, but not `Database` or `Keyspace`.
"""

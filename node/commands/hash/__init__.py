"""Commands on hashes. The value type is in `node/dataset/types/hashes.py`.

- `fields.py`: HSET, HGET, HDEL. Start here.
- `field_expiry.py`: HEXPIRE, HTTL, HPERSIST.
- `getex_setex.py`: HGETEX, HGETDEL, HSETEX.
- `options.py`: parsers for FIELDS and expiry options.

HSCAN and HRANDFIELD are in `generic`.

May import `generic` and the shared modules of `node.commands`, but no other type's commands.
"""

"""Commands on sets. The value type is `SetValue` in `node/dataset/types/values.py`.

- `members.py`: SADD, SREM, SPOP. Start here.
- `algebra.py`: union, intersection and difference.

SSCAN and SRANDMEMBER are in `generic`.

May import `generic` and the shared modules of `node.commands`, but no other type's commands.
"""

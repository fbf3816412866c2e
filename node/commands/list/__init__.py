"""Commands on lists. The value type is in `node/dataset/types/lists.py`.

- `push_pop.py`: LPUSH, LPOP, LMOVE. Start here.
- `elements.py`: LRANGE, LTRIM and access by index or value.
- `blocking.py`: BLPOP and the other blocking variants.

May import `generic` and the shared modules of `node.commands`, but no other type's commands.
"""

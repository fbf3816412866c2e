"""Commands that apply to more than one data type.

- `keys.py`: DEL, EXISTS, RENAME, COPY. Start here.
- `expiry.py`: EXPIRE, TTL, PERSIST.
- `scan.py`, `random_and_scan_members.py`: scanning and sampling keys and members.
- `objects.py`: OBJECT, DUMP, RESTORE.
- `databases.py`, `sort.py`: FLUSHDB, FLUSHALL, SWAPDB and SORT.

May import the shared modules of `node.commands`, but none of its other subpackages.
"""

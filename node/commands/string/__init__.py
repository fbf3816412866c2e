"""Commands on strings, and on the bitmaps and HyperLogLogs that are stored as strings.

- `get_set.py`, `msetex.py`: GET, SET, MSET. Start here.
- `counters.py`, `bounded_counters.py`: INCR and INCREX.
- `ranges.py`: APPEND, GETRANGE, SETRANGE, LCS.
- `conditional_deletion.py`: DELEX, DELIFEQ, DIGEST.
- `bitmaps.py`, `bitfields.py`, `hyperloglogs.py`: the BIT and PF commands.

May import `generic` and the shared modules of `node.commands`, but no other type's commands.
"""

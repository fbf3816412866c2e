"""Commands on streams. The value type is in `node/dataset/types/streams.py`.

- `entries.py`, `add_options.py`: XADD, XDEL, XTRIM. Start here.
- `ranges.py`, `reads.py`, `read_options.py`, `group_reads.py`: XRANGE, XREAD, XREADGROUP.
- `groups.py`, `pending.py`, `claims.py`, `releases.py`: XGROUP, XACK, XPENDING, XCLAIM, XNACK.
- `producers.py`: idempotent XADD.
- `deliveries.py`: how changes to consumer groups are propagated.
- `deletions.py`, `references.py`: deleting entries that groups refer to.
- `info.py`: XINFO.

May import `generic` and the shared modules of `node.commands`, but no other type's commands.
"""

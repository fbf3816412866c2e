"""Commands on sorted sets. The value type is in `node/dataset/types/sorted_sets.py`.

- `members.py`: ZADD, ZSCORE, ZRANK. Start here.
- `ranges.py`, `range_counts.py`, `range_options.py`: reading, counting and removing ranges.
- `pops.py`, `blocking.py`: ZPOPMIN, BZPOPMIN and their variants.
- `algebra.py`: union, intersection and difference.
- `geo.py`, `geo_search.py`: the GEO commands, which store coordinates as scores.

ZSCAN and ZRANDMEMBER are in `generic`.

May import `generic` and the shared modules of `node.commands`, but no other type's commands.
"""

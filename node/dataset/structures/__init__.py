"""The building blocks of the value types and the keyspace, designed to avoid long pauses.

- `table.py`, `extendible_hashing.py`, `table_algebra.py`: a dict with cursors and sampling. Start here.
- `score_index.py`: the order of a sorted set.
- `chunked_map.py`: a sorted mapping that is cheap to copy, for the parts of a stream.
- `expiry_heap.py`, `lfu.py`: names by expiry, and access counters.
- `field_expiries.py`: the expiries of a hash, in one heap or many.
- `listpack.py`: Redis's compact encoding of elements.
- `allocation.py`, `invariants.py`, `long_calls.py`: small utilities.

May import only `algorithms`.
"""

"""Functions on bytes and numbers whose results must match Redis's. They know nothing about keys.

- `numbers.py`: parsing and formatting numbers. Nearly every command uses it.
- `glob.py`: the patterns of KEYS, SCAN and ACL rules.
- `bits.py`, `common_subsequence.py`, `geohash.py`: for the bitmap commands, LCS and the GEO commands.
- `murmur.py`, `grisu.py`: the hash of HyperLogLog, and the float format of DEBUG DIGEST.

May import only `node.resp`.
"""

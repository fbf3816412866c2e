"""Functions on bytes and numbers whose results must match Redis's. They know nothing about keys.

- `numbers.py`: parsing and formatting numbers. Nearly every command uses it.
- `glob.py`: the patterns of KEYS, SCAN and ACL rules.
- `bits.py`, `common_subsequence.py`, `geohash.py`: for the bitmap commands, LCS and the GEO commands.
- `grisu.py`: the float format of DEBUG DIGEST.
- `hll_loops.py` and its neighbors of that ending: inner loops, which are also compiled into `native`.

May import only `node.resp` and those compiled loops.
"""

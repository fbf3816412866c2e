"""Vector sets, as in Redis 8. `docs/reference/vector-sets.md` is the manual.

Start with `declarations.py`, which names the function of each command. A key holds a `VectorSet`. Each of its
elements has a record (`records.py`), and in a large set a `Graph` proposes candidates for a query.
"""

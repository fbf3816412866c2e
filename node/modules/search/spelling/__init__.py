"""FT.SPELLCHECK, and the dictionaries that it can use. `stamps.py` says how the shards agree on those."""

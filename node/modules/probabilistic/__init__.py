"""Bloom and cuckoo filters, count-min sketches, top-k and t-digests, with the hashes and layouts of Redis.

- `declarations.py`: the commands and directives.
- `bloom.py`, `cuckoo.py`, `count_min.py`, `top_k.py`, `t_digest.py`: the types, with their stored forms.
- `bloom_commands.py` and its four neighbors: the handlers.
- `sketch.py`, `filters.py`: what the types share, such as the limits on their size.
- `block_loops.py` and its three neighbors: inner loops, which are also compiled. `loops.py` selects.
"""

"""The values that a key can hold. Start with `value_type.py`, then `values.py`, which lists them.

- `module_values.py`: the base classes for the types of plug-ins.
- `hashes.py`, `lists.py`, `sets.py`, `sorted_sets.py`, `streams.py`: one type each. Modules with the same
  prefix hold its parts. Those that start with `pure_` have a compiled counterpart in `dataset/native`.
- `hyperloglog.py`: sketches, which are stored as strings.
- `compact_encodings.py`, `sizes.py`, `lazy_freeing.py`: for OBJECT ENCODING, MEMORY USAGE and INFO.

A value does not know its key or database. May import `structures`, `algorithms` and `node.resp`.
"""

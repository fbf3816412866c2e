"""The data types and the search of Redis 8's modules. Each is a package that imports only `shoal.plugin`.

A node imports just the `declarations.py` of each at startup. The code follows when it is first used.
It imports its libraries at once, because an import that fails in the middle of a write stops the node.
Its types set `is_built_in`, so that a plug-in can replace them.
"""

BUILT_IN: tuple[str, ...] = (
    "json",
    "probabilistic",
    "time_series",
    "vector_sets",
    "search",
)

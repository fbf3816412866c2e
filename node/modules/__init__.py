"""The data types and the search of Redis 8's modules. Each is a package that imports only `shoal.plugin`.

A node imports just the `declarations.py` of each at startup. The code follows when it is first used.
It imports its libraries at once, because an import that fails in the middle of a write stops the node.
"""

BUILT_IN: tuple[str, ...] = (
    "json",
    "probabilistic",
    "time_series",
    "vector_sets",
    "search",
)


def is_built_in(code: object) -> bool:
    """Whether a class or function belongs to one of these packages."""
    return str(getattr(code, "__module__", "")).startswith(f"{__name__}.")

"""Shoal: a Redis-Cluster-compatible, sharded, replicated in-memory datastore in Python on trio.

    with shoal.Server() as server, server.client() as client:
        client.set("greeting", "hello")

The names in `__all__` are the stable API. docs/reference/python-api.md introduces them, and their docstrings
are the reference. They load on first use, because every node and every run of pytest imports this package.
(PYTEST_DONT_REWRITE)
"""

__version__ = "0.8.0"
__all__ = ["Cluster", "Error", "Node", "Server", "SingleShard", "__version__"]

TYPE_CHECKING = False  # type checkers know this name, and importing `typing` takes milliseconds
if TYPE_CHECKING:
    from shoal.cli.embedded import Cluster, Error, Node, Server, SingleShard
else:

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module 'shoal' has no attribute {name!r}")
        from importlib import import_module

        return getattr(import_module("shoal.cli.embedded"), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})

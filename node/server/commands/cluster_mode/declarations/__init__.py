"""Declares the commands of cluster mode without importing their handlers, which need the cluster's code."""

from shoal.node.commands.lazy_functions import lazy
from shoal.node.commands.spec import Handler


def handler(module: str, name: str) -> Handler:
    """Return a handler that imports the function `name` from a module of the parent package on first use."""
    return lazy(f"shoal.node.server.commands.cluster_mode.{module}", name)

"""Lets options such as `--to` name a node by any address that leads to it."""

from __future__ import annotations

from argparse import Namespace

from shoal.cli.network.client import Credentials
from shoal.cli.topology.names import NodeNames

_NODE_OPTIONS = ("from", "to", "primary_id", "node")


async def resolve_node_options(options: Namespace, credentials: Credentials) -> None:
    """Replace each such name with one under which the command will find that node."""
    names = NodeNames(options.seed, credentials)
    for option in _NODE_OPTIONS:
        if isinstance(value := getattr(options, option, None), str):
            setattr(options, option, await names.translate_list(value))
    if "weight" in options:
        options.weight = [(await names.translate(node), weight) for node, weight in options.weight]

"""Lets options such as `--to` name a node by host name or URL, although the cluster knows only its IP."""

from __future__ import annotations

import socket
from argparse import Namespace

import trio

from shoal.cli.network.addresses import Address, is_ip, parse_seeds
from shoal.cli.network.client import Credentials
from shoal.cli.topology.discovery import open_cluster

_NODE_OPTIONS = ("from", "to", "primary_id", "node")


async def resolve_node_options(options: Namespace, credentials: Credentials) -> None:
    """Replace each such name with the address under which the command will find that node."""
    known: list[Address] = []

    async def translate(text: str) -> str:
        if ":" not in text:
            return text  # an id, a port on any host, or "all"
        try:
            (address,) = parse_seeds(text).addresses
        except ValueError:
            return text  # the command reports it
        if is_ip(address.host) and is_ip(options.seed.host):
            return str(address)
        if not known:
            async with open_cluster(options.seed, credentials) as cluster:
                known.extend(node.address for node in cluster.view.nodes)
        hosts = await resolve(address.host)
        matches = [each for each in known if each.port == address.port and hosts & await resolve(each.host)]
        return str(matches[0] if len(matches) == 1 else address)

    for name in _NODE_OPTIONS:
        if isinstance(value := getattr(options, name, None), str):
            setattr(options, name, ",".join([await translate(part) for part in value.split(",")]))
    if "weight" in options:
        options.weight = [(await translate(node), weight) for node, weight in options.weight]


async def resolve(host: str) -> set[str]:
    """Return the IP addresses of a host. The set is empty if the name is unknown."""
    try:
        found = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return set()
    return {str(address[0]) for *_, address in found}

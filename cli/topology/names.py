"""Identify the node that a user means by an address, a host name or a URL."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Sequence
from contextlib import suppress

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address, parse_seeds
from shoal.cli.network.client import Credentials, connected, resolve
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.peers import read_peers
from shoal.cli.topology.views import NodeEntry

_NODE_OPTIONS = ("from", "to", "primary_id", "node")


class NodeNames:
    """Translates the user's names for nodes into ones that `Topology.find` knows."""

    def __init__(self, seed: Address, credentials: Credentials) -> None:
        self._seed = seed
        self._credentials = credentials
        self._view: Sequence[NodeEntry] = ()

    async def translate_list(self, text: str) -> str:
        """Translate each item of a comma-separated list."""
        return ",".join([await self.translate(item) for item in text.split(",")])

    async def translate(self, text: str) -> str:
        """Return the node's listed address or its ID. An unknown name is left for the command to report.

        The seed's lists come first, so that a node can be named while it is down.
        """
        if ":" not in text:
            return text  # an ID, a host name, a port on any host, or "all"
        try:
            (address,) = parse_seeds(text).addresses
        except ValueError:
            return text
        if not self._view:
            async with connected(self._seed, self._credentials) as seed:
                self._view = (await read_node(seed)).view
        if any(address in (*entry.listed_addresses, entry.internal_name) for entry in self._view):
            return str(address)

        resolved = {Address(ip, address.port) for ip in await resolve(address.host)}
        listed = sorted(resolved.intersection(entry.address for entry in self._view))
        if len(listed) > 1:
            raise CliError(f"{address} leads to several nodes; give one of {', '.join(map(str, listed))}")
        if listed:
            return str(listed[0])
        if address == self._seed:
            return str(address)
        return await self._find_among_peers(resolved) or await self._ask_for_id(address) or str(address)

    async def _find_among_peers(self, addresses: set[Address]) -> str | None:
        """Return the ID of the only member that has one of these node-to-node addresses."""
        async with connected(self._seed, self._credentials) as seed:
            peers = await read_peers(seed)
        ids = [entry.id for entry in peers if entry.is_addressable and entry.address in addresses]
        return ids[0] if len(ids) == 1 else None

    async def _ask_for_id(self, address: Address) -> str | None:
        """Return the ID of the node that answers at this address, if it is a member."""
        with suppress(CliError):
            async with connected(address, self._credentials) as link:
                node = await read_node(link)
            if any(entry.id == node.id for entry in self._view):
                return node.id
        return None


async def resolve_node_options(options: Namespace, credentials: Credentials) -> None:
    """Translate the node names in options such as `--to`, before the command runs."""
    names = NodeNames(options.seed, credentials)
    for option in _NODE_OPTIONS:
        if isinstance(value := getattr(options, option, None), str):
            setattr(options, option, await names.translate_list(value))
    if "weight" in options:
        options.weight = [(await names.translate(node), weight) for node, weight in options.weight]

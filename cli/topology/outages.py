"""Reads the state that shows an outage of a node that answers, which the slot map cannot."""

from __future__ import annotations

from contextlib import suppress

from shoal.cli.errors import CliError
from shoal.cli.network.client import Client
from shoal.cli.tasks import for_each
from shoal.cli.topology.conditions import (
    InfoByNode,
)
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.info import read_info
from shoal.cli.topology.readiness import read_state
from shoal.cli.topology.views import LiveNode


async def read_states(cluster: Cluster) -> InfoByNode:
    """Read the state of each node that lets this user run INFO."""
    states: dict[str, dict[str, str]] = {}

    async def read(node: LiveNode) -> None:
        with suppress(CliError):
            states[node.id] = await read_node_state(cluster.connection(node.id))

    await for_each(cluster.view.nodes, read)
    return states


async def read_node_state(link: Client) -> dict[str, str]:
    """Read a node's replication state, its conditions and its zone. Raises CliError."""
    return await read_state(link) | await read_info(link, "reasons") | await read_info(link, "server")

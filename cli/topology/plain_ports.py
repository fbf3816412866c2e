"""A node's plain port: its proxy for clients without cluster support, and for databases above 0."""

from __future__ import annotations

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.addresses import MAX_PORT, Address
from shoal.cli.network.client import Client, Credentials
from shoal.cli.topology.databases import PLAIN_PORT, PLAIN_TLS_PORT

CLUSTER_MODE = "cluster-enabled"


async def find_plain_port(node: Client, credentials: Credentials) -> Address:
    """Return the address of a node's proxy, with TLS if `credentials` use it.

    Raises CliError if it is closed.
    """
    directive = PLAIN_PORT if credentials.tls is None else PLAIN_TLS_PORT
    (reply,) = await node.call_many([("CONFIG", "GET", directive)])
    match reply:
        case ReplyError():
            raise ReplyError(f"{reply} (asking {node.address} for its plain port, for a database above 0)")
        case [_, bytes() as port] if port.isdigit() and len(port) <= 5 and 0 < int(port) <= MAX_PORT:
            return Address(node.address.tcp_host, int(port))
    raise CliError(f"{node.address} has no plain port, which a whole database needs; set its {directive}")


async def has_cluster_directive(server: Client) -> bool:
    """Whether CONFIG GET shows cluster mode. That exposes a proxy, whose INFO claims to be standalone."""
    return await server.call_many([("CONFIG", "GET", CLUSTER_MODE)]) == [[CLUSTER_MODE.encode(), b"yes"]]


async def refuse_plain_port(server: Client) -> None:
    """Raise CliError if this is a plain port, which stands for a whole cluster rather than one server."""
    if await has_cluster_directive(server):
        raise plain_port_error(server.address)


def plain_port_error(address: Address) -> CliError:
    return CliError(
        f"{address} is the plain port of a cluster, and this command needs a node's client port",
        ["shoal ls lists the ports of a local cluster. To send commands here, use shoal cli."],
    )

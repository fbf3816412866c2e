"""The addresses that nodes use among themselves, for CLUSTER MEET and MIGRATE.

They can differ from those that the tool dials (see endpoints.py). A published port of a container means
nothing to the other containers, and CLUSTER NODES may show an address that is only for clients.
Shoal lists the node-to-node addresses in CLUSTER PEERS. Valkey has no such command, so they are derived from
each node's directives.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from shoal.cli.console.output import text_of
from shoal.cli.errors import ReplyError
from shoal.cli.network.addresses import Address, is_ip, is_loopback
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.views import NodeEntry, own_entry, parse_cluster_nodes

_PEERS = ("CLUSTER", "PEERS")
_DIRECTIVES = ("cluster-announce-*", "port", "tls-port", "tls-cluster")
_CLIENT_ADDRESS_PREFIX = "cluster-announce-client-"


@dataclass(frozen=True, slots=True)
class PeerAddress:
    """Where other nodes reach a node."""

    ip: str
    port: int
    bus_port: int
    is_hidden: bool
    """Whether CLUSTER NODES shows the tool an address for clients instead."""

    @property
    def meet_command(self) -> Command:
        """The command that makes its receiver meet this node."""
        return ("CLUSTER", "MEET", self.ip, self.port, self.bus_port)


async def read_peers(link: Client) -> list[NodeEntry]:
    """Read a node's view with node-to-node addresses. It is empty if the node refuses CLUSTER PEERS."""
    (reply,) = await link.call_many([_PEERS])
    return _parse_peers(reply)


async def read_peer_address(link: Client, *, may_have_moved: bool = False) -> PeerAddress:
    """Ask a node where other nodes can reach it, in one round trip.

    That is the IP which the tool has connected to, unless it is a loopback address or only for clients.
    Then the first of these counts:

    1. The IP that the node announces.
    2. The IP that it has learned from its peers. That is outdated if it `may_have_moved`, or has no peers.
    3. The IP at which our connection has arrived, after any port forwarding.
    """
    config_commands = [("CONFIG", "GET", pattern) for pattern in _DIRECTIVES]
    nodes_reply, peers_reply, client_info, *config_replies = await link.call_many(
        [("CLUSTER", "NODES"), _PEERS, ("CLIENT", "INFO"), *config_commands]
    )
    if isinstance(nodes_reply, ReplyError):
        raise nodes_reply
    view = parse_cluster_nodes(expect_text(nodes_reply))
    shown = own_entry(view)
    directives = _parse_directives(config_replies)

    if peers := _parse_peers(peers_reply):
        own = own_entry(peers).address
    elif any(name.startswith(_CLIENT_ADDRESS_PREFIX) for name in directives):
        own = Address("", _configured_port(directives) or shown.port)
    else:
        own = shown.address
    is_hidden = own != shown.address

    ip = link.peer_ip
    if is_hidden or is_loopback(ip):
        learned_ip = "" if may_have_moved or len(view) == 1 else own.host
        choices = (directives.get("cluster-announce-ip", ""), learned_ip, _local_ip(client_info))
        ip = next(filter(is_ip, choices), ip)
    return PeerAddress(ip, own.port, shown.bus_port, is_hidden)


async def read_peer_addresses(
    links: Iterable[Client], *, may_have_moved: bool = False
) -> dict[Address, PeerAddress]:
    """Run `read_peer_address` once on each node, concurrently. The keys are the dialed addresses."""
    distinct = list(dict.fromkeys(links))
    found = await for_each(distinct, lambda link: read_peer_address(link, may_have_moved=may_have_moved))
    return {link.address: address for link, address in zip(distinct, found, strict=True)}


async def migration_address(
    source: Client, source_view: Iterable[NodeEntry], target: Client, target_id: str
) -> Address:
    """Return the address at which the source of a MIGRATE reaches its target."""
    if known := _address_in(await read_peers(source), target_id):
        return known
    own = await read_peer_address(target)
    if not own.is_hidden and (known := _address_in(source_view, target_id)):
        return known
    return Address(own.ip, own.port)


def _address_in(view: Iterable[NodeEntry], node_id: str) -> Address | None:
    return next((entry.address for entry in view if entry.id == node_id and entry.host), None)


def _parse_peers(reply: Reply) -> list[NodeEntry]:
    return parse_cluster_nodes(text_of(reply)) if isinstance(reply, bytes) else []


def _parse_directives(replies: Iterable[Reply]) -> dict[str, str]:
    """Merge replies to CONFIG GET, leaving out errors and directives that are not set."""
    directives = {}
    for reply in replies:
        words = [expect_text(word or b"") for word in reply] if isinstance(reply, list) else []
        directives.update(dict(zip(words[::2], words[1::2], strict=False)))
    return {name: value for name, value in directives.items() if value not in ("", "0")}


def _configured_port(directives: Mapping[str, str]) -> int | None:
    name = "tls-port" if directives.get("tls-cluster") == "yes" else "port"
    port = directives.get(f"cluster-announce-{name}") or directives.get(name, "")
    return int(port) if port.isdecimal() and len(port) <= 5 else None


def _local_ip(client_info: Reply) -> str:
    """Extract the server's end of the connection from a reply to CLIENT INFO. It is empty after an error."""
    fields = text_of(client_info).split() if isinstance(client_info, bytes) else []
    address = next((field.removeprefix("laddr=") for field in fields if field.startswith("laddr=")), "")
    return address.rpartition(":")[0].strip("[]")

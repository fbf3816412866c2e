"""Chooses the address of a node that a client gets in redirects and in the topology commands.

Each node has a peer address, which the other nodes use. It may also announce a client address. As in Valkey,
all clients then get that one. A node with `cluster-external-port` serves two networks instead: clients of
that port get client addresses, and all others get peer addresses.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node


class Network(Enum):
    """The network that a client is in."""

    PEER = auto()
    """The nodes' own network. Client addresses do not apply."""
    CLIENT = auto()
    """The network of all clients of a node that has no external port."""
    EXTERNAL = auto()
    """The network behind the external port. Neither peer addresses nor their host names work there."""


class Addressing(NamedTuple):
    """The properties of a connection that decide which addresses it gets. The default is a peer's view."""

    endpoint_type: str = "ip"
    """The value of `cluster-preferred-endpoint-type`."""
    tls: bool = False
    ipv6: bool = False
    network: Network = Network.PEER

    def address(self, node: Node) -> str:
        """Return `endpoint:port`, as in a redirect."""
        return f"{self.endpoint(node)}:{self.port(node)}"

    def endpoint(self, node: Node) -> str:
        """Return the host to connect to. `?` is an unset hostname; empty means this connection's host."""
        if self.endpoint_type == "unknown-endpoint":
            return ""
        if self.endpoint_type == "hostname" and not self._has_external_ip(node):
            return node.hostname or "?"
        return self.ip(node)

    def hostname(self, node: Node) -> str:
        """Return the announced hostname, unless it is internal. Some clients prefer it to the endpoint."""
        return "" if self._has_external_ip(node) else node.hostname

    def ip(self, node: Node) -> str:
        return self._client_ip(node) or node.ip

    def port(self, node: Node) -> int:
        """Return the port for this kind of connection, TLS or not, or else the other one."""
        tcp_port, tls_port = self.ports(node)
        return (tls_port or tcp_port) if self.tls else (tcp_port or tls_port)

    def ports(self, node: Node) -> tuple[int, int]:
        """Return the port without TLS and the one with TLS. 0 means none."""
        if self.network is Network.PEER:
            return node.tcp_port, node.tls_port
        announced = node.client_address
        if self.network is Network.EXTERNAL and (announced.tcp_port or announced.tls_port):
            return announced.tcp_port, announced.tls_port
        return announced.tcp_port or node.tcp_port, announced.tls_port or node.tls_port

    def _client_ip(self, node: Node) -> str:
        if self.network is Network.PEER:
            return ""
        announced = node.client_address
        ip = announced.ipv6 if self.ipv6 else announced.ipv4
        if self.network is Network.EXTERNAL:  # a port forwarder may change the IP version
            return ip or announced.ipv4 or announced.ipv6
        return ip

    def _has_external_ip(self, node: Node) -> bool:
        return self.network is Network.EXTERNAL and bool(self._client_ip(node))


PEER_ADDRESSING = Addressing()

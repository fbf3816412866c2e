"""The address that a node announces for clients that cannot use the address of its peers.

Source: Valkey's `cluster-announce-client-*` directives.
"""

from __future__ import annotations

from ipaddress import ip_address
from typing import NamedTuple


class ClientAddress(NamedTuple):
    """Where clients reach a node. For each part that is empty or 0, they use what its peers use."""

    ipv4: str = ""
    ipv6: str = ""
    tcp_port: int = 0
    tls_port: int = 0

    def without_invalid_ips(self) -> ClientAddress:
        """Return the parts that can be announced and saved. The directives accept any text."""
        return self._replace(
            ipv4=self.ipv4 if is_ip_address(self.ipv4, version=4) else "",
            ipv6=self.ipv6 if is_ip_address(self.ipv6, version=6) else "",
        )


NO_CLIENT_ADDRESS = ClientAddress()

SavedClientAddresses = tuple[tuple[str, ClientAddress], ...]
"""Pairs of a node ID and that node's client address."""


def is_ip_address(text: str, *, version: int) -> bool:
    """Return whether the text is an IP address of this version. A scope such as `%eth0` is not allowed."""
    try:
        return ip_address(text).version == version and "%" not in text
    except ValueError:
        return False


def format_client_addresses(addresses: SavedClientAddresses) -> str:
    """Format the addresses as one word of nodes.conf: `ID/IPV4/IPV6/PORT/TLS-PORT`, separated by commas."""
    return ",".join("/".join([node_id, *map(str, address)]) for node_id, address in addresses)


def parse_client_addresses(text: str) -> SavedClientAddresses:
    """Parse the result of `format_client_addresses`. Raises ValueError."""
    addresses = []
    for entry in text.split(","):
        node_id, ipv4, ipv6, tcp_port, tls_port = entry.split("/")
        address = ClientAddress(
            _parse_ip(ipv4, version=4),
            _parse_ip(ipv6, version=6),
            _parse_port(tcp_port),
            _parse_port(tls_port),
        )
        addresses.append((node_id, address))
    return tuple(addresses)


def _parse_ip(text: str, *, version: int) -> str:
    if text and not is_ip_address(text, version=version):
        raise ValueError(f"{text!r} is not an IPv{version} address")
    return text


def _parse_port(text: str) -> int:
    if not 0 <= int(text) <= 65535:
        raise ValueError(f"{text!r} is not a port")
    return int(text)

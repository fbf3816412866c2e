"""The last addresses of lost nodes, as nodes.conf stores them. See replacement/vacancies.py."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from shoal.cluster.state.markers import parse_number
from shoal.cluster.state.names import is_address


class FormerAddress(NamedTuple):
    """Where a node was until another one answered there."""

    ip: str
    tcp_port: int
    tls_port: int
    bus_port: int


def format_addresses(addresses: Iterable[tuple[str, FormerAddress]]) -> str:
    return "+".join("/".join(map(str, (node_id, *address))) for node_id, address in addresses)


def parse_addresses(text: str) -> tuple[tuple[str, FormerAddress], ...]:
    """Parse the result of `format_addresses`. Raises ValueError."""
    addresses = {}
    for entry in text.split("+"):
        node_id, ip, tcp_port, tls_port, bus_port = entry.split("/")
        address = FormerAddress(ip, parse_number(tcp_port), parse_number(tls_port), parse_number(bus_port))
        if not (ip and is_address(ip)) or max(address[1:]) > 65535:
            raise ValueError(f"{entry[:120]!r} is not a node's address")
        addresses[node_id] = address
    return tuple(addresses.items())

"""The values with which an empty node replaces a lost one. The rules are in vacancies.py and newcomer.py."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field
from typing import NamedTuple

from shoal.cluster.state.markers import parse_number
from shoal.cluster.state.names import is_address
from shoal.support.lazy_dataclasses import dataclass


class FormerAddress(NamedTuple):
    """Where a node was until another one answered there."""

    ip: str
    tcp_port: int
    tls_port: int
    bus_port: int


def format_addresses(addresses: Iterable[tuple[str, FormerAddress]]) -> str:
    return "+".join("/".join(map(str, (node_id, *address))) for node_id, address in addresses)


def parse_addresses(text: str) -> tuple[tuple[str, FormerAddress], ...]:
    """Raises ValueError."""
    addresses = {}
    for entry in text.split("+"):
        node_id, ip, tcp_port, tls_port, bus_port = entry.split("/")
        address = FormerAddress(ip, parse_number(tcp_port), parse_number(tls_port), parse_number(bus_port))
        if not (ip and is_address(ip)) or max(address[1:]) > 65535:
            raise ValueError(f"{entry[:120]!r} is not a node's address")
        addresses[node_id] = address
    return tuple(addresses.items())


@dataclass(slots=True)
class Vacancy:
    """A primary's talk with whichever node has a lost node's address."""

    link: int = 0
    address: FormerAddress | None = None
    """Where `link` leads."""
    heard_ms: int = 0
    """The time of the last answer on `link`, or else of its creation."""
    sent_ms: int = 0
    occupant: str = ""
    removed: str = ""
    """The last occupant that an operator has forgotten."""
    logged: str = ""


@dataclass(slots=True)
class Newcomer:
    """An invited node's progress. What must survive a restart is in the view."""

    accepted_by: str = ""
    """The primary that has accepted our login."""
    login_problem: str = ""
    next_login_ms: int = 0
    obstacle: str = ""
    """Why we refused the last invitation."""
    told: set[str] = field(default_factory=set)
    """The nodes that we have told to forget those that we replace."""


@dataclass(slots=True)
class Replacing:
    """A node's part on either side. `vacancies` are filed under the ids of the lost nodes."""

    vacancies: dict[str, Vacancy] = field(default_factory=dict)
    newcomer: Newcomer = field(default_factory=Newcomer)

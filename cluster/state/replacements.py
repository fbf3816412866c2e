"""The values with which an empty node replaces a lost one. The rules are in vacancies.py and newcomer.py."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field
from enum import StrEnum
from typing import NamedTuple

from shoal.cluster.state.markers import format_ids, parse_ids, parse_number
from shoal.cluster.state.names import is_address
from shoal.lazy_dataclasses import dataclass

MODULE_ID = int.from_bytes(b"ShoalInv")
"""Invitations and their answers travel as MODULE messages, which other servers ignore."""
INVITATION, ANSWER = 0, 1
"""The kinds of that message. An answer is the reason for a refusal, or empty."""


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


class Standing(StrEnum):
    """What the node at a lost node's address is to the primary."""

    STRANGER = "stranger"
    JOINED = "joined"
    """It was a stranger when it took the address, and is a member now."""
    MOVED = "moved"
    """It was a member before."""
    REMOVED = "removed"
    """An operator has sent CLUSTER FORGET for it."""


class Invitation(NamedTuple):
    """Offers the place of the `lost` nodes to `occupant`, and says what that takes."""

    occupant: str
    standing: Standing
    lost: frozenset[str]
    """There are several if a replacement was lost too before it had the data."""
    hostname: str
    shard: str
    """The sender's shard id."""
    has_data: bool
    """Whether the place is a replica's, as opposed to a witness's."""
    sentinel_name: str
    databases: int
    durable_replicas: int
    replicas_vote: bool
    tls_replication: bool

    def encode(self) -> bytes:
        place = self.occupant, self.standing, format_ids(self.lost), self.hostname, self.shard
        numbers = self.databases, self.durable_replicas
        flags = self.has_data, self.replicas_vote, self.tls_replication
        return " ".join(map(str, (*place, self.sentinel_name, *numbers, *map(int, flags)))).encode()

    @classmethod
    def decode(cls, payload: bytes) -> Invitation:
        """Raises ValueError. Later versions may add fields."""
        if not (text := payload.decode("ascii")).isprintable():
            raise ValueError("an invitation has control characters")
        occupant, standing, lost, hostname, shard, name, *rest = text.split(" ")
        databases, durable_replicas, has_data, replicas_vote, tls_replication = map(parse_number, rest[:5])
        (shard,) = parse_ids(shard)
        return cls(
            occupant,
            Standing(standing),
            parse_ids(lost),
            hostname,
            shard,
            bool(has_data),
            name,
            databases,
            durable_replicas,
            bool(replicas_vote),
            bool(tls_replication),
        )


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

"""The invitation with which a primary offers a lost node's place, and its wire format."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

from shoal.cluster.state.markers import format_ids, parse_ids, parse_number

MODULE_ID = int.from_bytes(b"ShoalInv")
"""Invitations and their answers travel as MODULE messages, which other servers ignore."""
INVITATION = 0
ANSWER = 1
"""The kind of a reply. Its payload is the reason for a refusal, or empty."""


class Membership(StrEnum):
    """How the node at a lost node's address relates to the cluster."""

    STRANGER = "stranger"
    JOINED = "joined"
    """The node was a stranger when it took the address, and is a member now."""
    MOVED = "moved"
    """The node was a member before it took the address."""
    REMOVED = "removed"
    """An operator has sent CLUSTER FORGET for it."""


class Invitation(NamedTuple):
    """Offers the place of the `lost` nodes to `occupant`, and says what that takes."""

    occupant: str
    membership: Membership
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
        place = self.occupant, self.membership, format_ids(self.lost), self.hostname, self.shard
        numbers = self.databases, self.durable_replicas
        flags = self.has_data, self.replicas_vote, self.tls_replication
        return " ".join(map(str, (*place, self.sentinel_name, *numbers, *map(int, flags)))).encode()

    @classmethod
    def decode(cls, payload: bytes) -> Invitation:
        """Parse an invitation, ignoring fields that later versions may add. Raises ValueError."""
        if not (text := payload.decode("ascii")).isprintable():
            raise ValueError("an invitation has control characters")
        occupant, membership, lost, hostname, shard, name, *rest = text.split(" ")
        databases, durable_replicas, has_data, replicas_vote, tls_replication = map(parse_number, rest[:5])
        (shard,) = parse_ids(shard)
        return cls(
            occupant,
            Membership(membership),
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

"""What the nodes of a single shard tell each other so that each can answer as a Sentinel."""

from __future__ import annotations

from dataclasses import field
from enum import IntEnum
from typing import NamedTuple

from shoal.cluster.state.health import Health
from shoal.cluster.state.markers import Members, parse_members, parse_number
from shoal.cluster.state.view import Node
from shoal.support.lazy_dataclasses import dataclass

MODULE_ID = int.from_bytes(b"ShoalSnt")
"""These facts travel as MODULE messages, which other servers and earlier releases ignore."""


class MessageKind(IntEnum):
    REPORT = 0
    QUESTION = 1
    """A client wants the primary in the payload replaced. The receiver sends its report."""
    HAND_OVER = 2
    """To the primary: let the replica in the payload take over."""
    TAKE_OVER = 3
    """To a replica in durable mode: replace the primary in the payload, which does not answer."""


class Report(NamedTuple):
    """What a node says about itself. Its role and its offset are in the packet's header."""

    priority: int
    is_announced: bool
    has_link: bool
    """Whether it is a replica that has synced with its primary and still gets its stream."""
    may_lead: bool
    """False if it lacks its shard's data, the shared state, or the directive of a durable shard."""
    is_complete: bool
    """Without durable mode: whether it has synced since its start, so that its offset is exact."""
    link_down_ms: int
    sentinel_port: int
    health: Health
    members: tuple[Members, ...]
    """Those of its last marker. Empty without durable mode."""

    def encode(self) -> bytes:
        numbers = map(int, self[:-1])
        return " ".join([*map(str, numbers), "/".join(map(str, self.members)) or "-"]).encode()

    @classmethod
    def decode(cls, payload: bytes) -> Report:
        """Raises ValueError. Later versions may add fields."""
        *numbers, members = payload.decode("ascii").split()[: len(cls._fields)]
        priority, is_announced, has_link, may_lead, is_complete, down_ms, port, health = map(
            parse_number, numbers
        )
        return cls(
            priority,
            bool(is_announced),
            bool(has_link),
            bool(may_lead),
            bool(is_complete),
            down_ms,
            port,
            Health(health),
            () if members == "-" else tuple(map(parse_members, members.split("/"))),
        )


@dataclass(slots=True)
class Wish:
    """A client has sent SENTINEL FAILOVER to some node, to have `primary` replaced."""

    primary: str
    until_ms: int
    is_fulfilled: bool = False
    was_asked_here: bool = False
    next_choice_ms: int = 0
    """On the primary: until then, the replica that it has asked may still begin."""


@dataclass(slots=True)
class FailoverRequest:
    """A SENTINEL FAILOVER that this node has yet to answer."""

    primary: Node
    until_ms: int
    answered: set[str] = field(default_factory=set)
    has_chosen: bool = False


class SentinelState:
    """None of this is saved."""

    def __init__(self) -> None:
        self.reports: dict[str, tuple[Report, int]] = {}
        """The latest report of each other node, and the link that carried it."""
        self.had_broken_node = False
        """Whether the shard had one when this node last sent its report."""
        self.wish: Wish | None = None
        self.request: FailoverRequest | None = None

"""The status that each node of a self-managing cluster reports to all others. See layout/statuses.py."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.state.markers import parse_number

MODULE_ID = int.from_bytes(b"ShoalUpk")
"""A status travels as a MODULE message, which other servers ignore."""
MAX_TEXT_LENGTH = 300


class NodeStatus(NamedTuple):
    """What the planner needs to know about a node, and gossip does not carry.

    The wire format is one line for each field, in this order. So a new field goes at the end.
    """

    primary: str = ""
    """The ID of the node's primary, if it is a replica."""
    zone: str = ""
    """The node's `availability-zone`, or else its IP address."""
    why_ineligible: str = ""
    """Why the node cannot take part in a step now, worded to follow its ID. Empty if it can."""
    failure: str = ""
    """The error of the last migration that the node started for the layout."""
    relies_on: str = ""
    """On a durable primary: the space-separated IDs of the nodes without which it has no write quorum."""
    slot_count: int = 0
    """How many slots the node owns. With `primary`, this shows whether a receiver's view is current."""
    working_replicas: int = 0
    """How many replicas of its own the node can reach."""
    has_copy: bool = False
    """Whether the node is an in-sync replica. In durable mode, it also has each write that it confirmed."""
    has_stray_keys: bool = False
    """Whether the node is a primary with keys, but without slots."""
    is_busy: bool = False
    """Whether the node takes part in a migration or a manual failover."""
    may_lead: bool = True
    """Whether the node's configuration allows its promotion to primary."""
    may_move: bool = True
    """Whether the node has `cluster-allow-replica-migration`."""
    is_leaving: bool = False
    """Whether the node was sent CLUSTER LEAVE."""
    is_paused: bool = False
    """Whether the node has `cluster-layout-paused`, which pauses the controller on all nodes."""
    attached_replicas: str = ""
    """On a primary with data: the space-separated IDs of the replicas that no step may remove yet."""
    data_bytes: int = 0
    """The approximate size of a primary's dataset. It is reported only during resharding."""
    evicts_above: int = 0
    """The size at which a primary evicts keys, or 0 if it never does. Reported only during resharding."""
    consent: str = ""
    """A digest of the working nodes, while the node agrees to abandon all others (see recovery.py)."""
    awaits_replica: bool = False
    """Whether the node has restarted empty, and waits for a replica that may have the last copy."""
    stalled: str = ""
    """On a primary that can serve a sync: the space-separated IDs of its shard's nodes to replace."""
    awaits_lost_node: bool = False
    """Whether the node cannot win a durable term for its slots, because a lost node may have newer writes."""
    unreachable: str = ""
    """On a node without slots: the space-separated IDs of the slot owners that it cannot connect to."""

    def encode(self) -> bytes:
        return "\n".join(value if isinstance(value, str) else str(int(value)) for value in self).encode()

    @classmethod
    def decode(cls, payload: bytes) -> NodeStatus:
        """Parse a status, ignoring lines that later versions may add. Raises ValueError."""
        lines = payload.decode().split("\n")
        text = dict(zip(cls._fields, lines, strict=False))
        if len(text) < len(cls._fields) or not all(map(str.isprintable, text.values())):
            raise ValueError("invalid status")
        return cls(
            primary=text["primary"][:MAX_TEXT_LENGTH],
            zone=text["zone"][:MAX_TEXT_LENGTH],
            why_ineligible=text["why_ineligible"][:MAX_TEXT_LENGTH],
            failure=text["failure"][:MAX_TEXT_LENGTH],
            relies_on=text["relies_on"],
            slot_count=parse_number(text["slot_count"]),
            working_replicas=parse_number(text["working_replicas"]),
            has_copy=text["has_copy"] == "1",
            has_stray_keys=text["has_stray_keys"] == "1",
            is_busy=text["is_busy"] == "1",
            may_lead=text["may_lead"] == "1",
            may_move=text["may_move"] == "1",
            is_leaving=text["is_leaving"] == "1",
            is_paused=text["is_paused"] == "1",
            attached_replicas=text["attached_replicas"],
            data_bytes=parse_number(text["data_bytes"]),
            evicts_above=parse_number(text["evicts_above"]),
            consent=text["consent"],
            awaits_replica=text["awaits_replica"] == "1",
            stalled=text["stalled"],
            awaits_lost_node=text["awaits_lost_node"] == "1",
            unreachable=text["unreachable"],
        )

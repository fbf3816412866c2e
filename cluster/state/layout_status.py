"""What a node reports so that the cluster can keep its layout, and the steps that follow from it."""

from __future__ import annotations

from dataclasses import field
from enum import Enum
from typing import NamedTuple

from shoal.cluster.state.markers import parse_number
from shoal.support.lazy_dataclasses import dataclass

MODULE_ID = int.from_bytes(b"ShoalUpk")
"""A status travels as a MODULE message, which other servers ignore."""
MAX_TEXT_LENGTH = 300
IS_BUSY = "is in a migration or a failover"
"""The end of an obstacle that the tool recognizes."""


class NodeStatus(NamedTuple):
    """What only the node itself knows. `primary` and `slot_count` show whether a view of it is current."""

    primary: str = ""
    zone: str = ""
    """Its `availability-zone`, or else its address."""
    why_ineligible: str = ""
    """Why it takes no step now, as a predicate."""
    failure: str = ""
    """Why its last migration for the layout has failed."""
    relies_on: str = ""
    """On a primary in durable mode: the ids of the nodes without which it could confirm no write."""
    slot_count: int = 0
    working_replicas: int = 0
    has_copy: bool = False
    """Whether it is a replica in sync, and in durable mode complete."""
    has_stray_keys: bool = False
    """Whether it is a primary with keys, but without slots."""
    is_busy: bool = False
    """Whether it takes part in a migration or a manual failover."""
    may_lead: bool = True
    may_move: bool = True
    """Whether it has `cluster-allow-replica-migration`."""
    is_leaving: bool = False
    is_paused: bool = False
    keeps: str = ""
    """On a primary with data: the ids of the replicas that it has not dismissed (see detach.py)."""
    data_bytes: int = 0
    evicts_above: int = 0
    """0 if it never evicts. A primary reports both sizes only while the layout changes."""
    consent: str = ""
    """Set while it would give up the absent nodes (see recovery.py)."""
    awaits_replica: bool = False
    """Whether it has restarted empty, and a replica may have the last copy."""

    def encode(self) -> bytes:
        return "\n".join(value if isinstance(value, str) else str(int(value)) for value in self).encode()

    @classmethod
    def decode(cls, payload: bytes) -> NodeStatus:
        """Raises ValueError. Later versions may add lines."""
        lacking = "", "0", "0", "", "0"  # in Shoal 0.3
        lines = [*payload.decode().split("\n"), *lacking][: len(cls._fields)]
        if len(lines) < len(cls._fields) or not all(map(str.isprintable, lines)):
            raise ValueError("invalid status")
        primary, zone, why_ineligible, failure = (line[:MAX_TEXT_LENGTH] for line in lines[:4])
        relies_on, slots, replicas, *flags, keeps, size, limit, consent, awaits = lines[4:]
        has_copy, has_keys, is_busy, may_lead, may_move, is_leaving, is_paused = (
            flag == "1" for flag in flags
        )
        truths = has_copy, has_keys, is_busy, may_lead, may_move, is_leaving, is_paused
        counts = parse_number(slots), parse_number(replicas)
        status = cls(
            primary, zone, why_ineligible, failure, relies_on, *counts, *truths, keeps, consent=consent
        )
        return status._replace(
            data_bytes=parse_number(size), evicts_above=parse_number(limit), awaits_replica=awaits == "1"
        )


class Action(Enum):
    """The values describe a step."""

    REPLICATE = "{actor} becomes a replica of {other}"
    RELEASE = "{actor} gives up a copy that is not needed, and becomes a spare"
    HAND_OVER = "{actor} hands over to its replica {other}, in order to leave"
    FORGET = "{other} is forgotten"
    MIGRATE = "{actor} migrates slots to {other}"
    FINISH = "the change of the layout ends"
    SPREAD = "{actor} hands over to its replica {other}, to spread the primaries over the zones"
    TAKE_OVER = "{actor} takes over without an election, because {other} is gone"
    FORGET_FAILED = "the nodes that are gone are forgotten"
    CLAIM = "{actor} takes slots whose keys are lost"


class Step(NamedTuple):
    """Nodes are ids. A step without an actor is for every node to take."""

    action: Action
    actor: str = ""
    other: str = ""
    slots: int = 0
    new_shard: str = ""
    """The id of a shard that counts as new from this migration on (see layout/planning/resharding.py)."""

    @property
    def removes(self) -> str:
        """The node whose copy no longer counts after this step, if there is one."""
        return {Action.RELEASE: self.actor, Action.FORGET: self.other}.get(self.action, "")

    def __str__(self) -> str:
        return self.action.value.format(actor=self.actor, other=self.other)


class LayoutPlan(NamedTuple):
    """The next step, and what other work waits for. Neither is set while the cluster has its layout."""

    step: Step | None = None
    obstacle: str = ""
    is_paused: bool = False

    @property
    def state(self) -> str:
        if self.is_paused:
            return "paused"
        return "changing" if self.step else "waiting" if self.obstacle else "ok"


@dataclass(slots=True)
class ControllerState:
    """None of this is saved."""

    plan: LayoutPlan = field(default_factory=LayoutPlan)
    planned_for: object = None
    """The inventory that the plan follows from."""
    step_due_ms: int = 0
    step_offset: int = 0
    """Our replication offset when that step became the next one."""
    dismissed: str = ""
    last_step: Step | None = None
    """The last one that this node has taken. It may be repeated at `retry_at_ms`."""
    retry_at_ms: int = 0
    retry_ms: int = 0
    obstacle_due_ms: int = 0
    """When to report the obstacle, or 0 if that is done."""
    warning: str = ""
    is_exporting: bool = False
    failure: str = ""
    unknown_to: dict[str, int] = field(default_factory=dict)
    """When each member last said that it does not know this node."""
    is_returning: bool = False

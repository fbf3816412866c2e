"""The planner's input: an immutable snapshot of the observed and the desired state. observer.py builds it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from shoal.cluster.layout.planning.steps import Obstacle
from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.layout_status import NodeStatus

NO_OWNER = "some slots have no owner"
NO_STATUS = NodeStatus(why_ineligible="does not answer")
"""Stands in for the status of a node that is down, or whose latest change we have yet to hear of."""


class Member(NamedTuple):
    """One node of the cluster."""

    id: str
    status: NodeStatus
    is_lost: bool = False
    """Whether the node has failed, and should be replaced."""
    is_needed_for_quorum: bool = False
    """For an absent or leaving node: whether the quorum for elections or for fencing still needs it."""
    is_address_reused: bool = False
    """Whether the node is lost, and a new node has its hostname or its address."""
    is_stalled: bool = False
    """Whether the node is a replica that makes no progress, or a primary with a disk fault."""

    @property
    def zone(self) -> str:
        """The node's failure domain. Empty if it has no status."""
        return self.status.zone

    @property
    def is_active(self) -> bool:
        """Whether the node counts towards the layout. One that is only briefly down still does."""
        return not (self.is_lost or self.is_stalled or self.status.is_leaving)

    @property
    def is_eligible(self) -> bool:
        """Whether the node reports that it can take part in a step."""
        return not self.status.why_ineligible

    @property
    def is_idle(self) -> bool:
        """Whether the node is eligible, and in no migration or failover."""
        return self.is_eligible and not self.status.is_busy


class Group(NamedTuple):
    """A primary and its replicas. Without slots, the group is a spare, or a future or drained shard."""

    shard_id: str
    slots: int
    """The primary's slots, as a bit set."""
    primary: Member
    others: tuple[Member, ...] = ()
    """The replicas and any deposed primaries, including lost ones, sorted by ID."""

    @property
    def slot_count(self) -> int:
        return self.slots.bit_count()

    @property
    def has_data(self) -> bool:
        """Whether the group has slots, or may be importing its first or exporting its last."""
        return bool(self.slots) or self.primary.status.is_busy

    def relies_on(self, node: Member) -> bool:
        """Whether the group has no durable write quorum without `node`."""
        return self.has_data and node.id in self.primary.status.relies_on

    @property
    def members(self) -> tuple[Member, ...]:
        """All nodes of the group, with the primary first."""
        return self.primary, *self.others

    @property
    def active_members(self) -> list[Member]:
        """The members that are not lost, stalled or leaving."""
        return [member for member in self.members if member.is_active]

    @property
    def replicas(self) -> list[Member]:
        """The replicas that are neither lost nor stalled, whether or not they are in sync."""
        return [member for member in self.others if not (member.is_lost or member.is_stalled)]

    @property
    def in_sync(self) -> list[Member]:
        """The replicas that have the primary's data."""
        return [
            each for each in self.replicas if each.status.has_copy and each.status.primary == self.primary.id
        ]

    @property
    def staying_in_sync(self) -> list[Member]:
        """The in-sync replicas that are not leaving."""
        return [member for member in self.in_sync if member.is_active]


class Inventory(NamedTuple):
    """Everything that a plan depends on."""

    layout: Layout
    """The desired numbers of shards and replicas."""
    groups: tuple[Group, ...]
    """All replication groups, sorted by the IDs of their primaries."""
    former_shards: tuple[str, ...] | None = None
    """During resharding: the IDs of the shards from before it, except those whose drain has begun."""
    durable_replicas: int = 0
    """How many replicas must confirm a write. 0 without durable mode."""
    has_fencing: bool = False
    """Whether the fencing table is in force, and so can fence a replaced node."""
    allows_data_loss: bool = False
    """The value of `cluster-allow-data-loss`."""

    @property
    def shards(self) -> list[Group]:
        """The groups that own slots."""
        return [group for group in self.groups if group.slots]

    @property
    def shard_size(self) -> int:
        """The desired number of nodes in a shard, including its primary."""
        return 1 + self.layout.replicas

    @property
    def is_resharding(self) -> bool:
        return self.former_shards is not None

    @property
    def covers_all_slots(self) -> bool:
        return sum(group.slots for group in self.groups) == ALL_SLOTS

    @property
    def why_unsettled(self) -> Obstacle:
        """Why slots may have other owners than this inventory shows. Empty if their ownership is stable."""
        for group in self.groups:
            if group.slots and group.primary.status is NO_STATUS:
                return f"{group.primary.id} does not answer, or its slots keep changing"
            if group.primary.status.is_busy:
                return f"{group.primary.id} is in a migration or a failover"
        return "" if self.covers_all_slots else NO_OWNER


def count_by_zone(members: Iterable[Member]) -> Counter[str]:
    return Counter(member.zone for member in members)

"""The cluster as the planner sees it: plain values, with the nodes in their groups."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from shoal.cluster.sentinel import reports
from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health
from shoal.cluster.state.layout_status import IS_BUSY, NodeStatus
from shoal.cluster.state.spec import Spec
from shoal.cluster.state.view import ClusterView, Node
from shoal.cluster.voters import keepers
from shoal.cluster.voters.selection import MIN_VOTERS

NO_OWNER = "some slots have no owner"
NO_STATUS = NodeStatus(why_ineligible="does not answer")
"""Stands in for the status of a node that is down, or whose latest change we have yet to hear of."""


class Member(NamedTuple):
    id: str
    status: NodeStatus
    is_lost: bool = False
    """Whether it has been gone for the node timeout. Until then it keeps its seat."""
    is_needed_for_quorum: bool = False
    """Whether the voters or the keepers could not do without it."""
    is_displaced: bool = False
    """Whether it is lost, and a new node has its name or its address."""

    @property
    def is_eligible(self) -> bool:
        return not self.status.why_ineligible

    @property
    def is_idle(self) -> bool:
        return self.is_eligible and not self.status.is_busy

    @property
    def is_active(self) -> bool:
        return not (self.is_lost or self.status.is_leaving)


class Group(NamedTuple):
    """A primary, and the other nodes of its shard. Without slots, it is a spare or a former shard."""

    shard_id: str
    slots: int
    primary: Member
    others: tuple[Member, ...] = ()

    @property
    def members(self) -> tuple[Member, ...]:
        return self.primary, *self.others

    @property
    def has_data(self) -> bool:
        """A group without slots has data while it imports its first, or gives away its last."""
        return bool(self.slots) or self.primary.status.is_busy

    def relies_on(self, node: Member) -> bool:
        return self.has_data and node.id in self.primary.status.relies_on

    @property
    def active_members(self) -> list[Member]:
        """The members that count for the layout."""
        return [member for member in self.members if member.is_active]

    @property
    def replicas(self) -> list[Member]:
        return [member for member in self.others if not member.is_lost]

    @property
    def in_sync(self) -> list[Member]:
        return [
            each for each in self.others if each.status.has_copy and each.status.primary == self.primary.id
        ]

    @property
    def copies(self) -> list[Member]:
        """The replicas that stay, and have the primary's data."""
        return [member for member in self.in_sync if member.is_active]


class Inventory(NamedTuple):
    layout: Layout
    groups: tuple[Group, ...]
    """In the order of their primaries' ids, as are their other members."""
    former_shards: tuple[str, ...] | None = None
    """See `Spec`."""
    durable_replicas: int = 0
    has_record: bool = False
    allows_data_loss: bool = False
    unsaved: frozenset[str] = frozenset()
    """The nodes that cannot save nodes.conf, and so confirm no write."""

    @property
    def shards(self) -> list[Group]:
        return [group for group in self.groups if group.slots]

    @property
    def covers_all_slots(self) -> bool:
        return sum(group.slots for group in self.groups) == ALL_SLOTS

    @property
    def why_unsettled(self) -> str:
        """Why slots may be elsewhere than we think, or an empty string."""
        for group in self.groups:
            if group.slots and group.primary.status is NO_STATUS:
                return f"{group.primary.id} does not answer, or its slots keep changing"
            if group.primary.status.is_busy:
                return f"{group.primary.id} {IS_BUSY}"
        return "" if self.covers_all_slots else NO_OWNER


def of(context: Context, spec: Spec, known: Mapping[Node, NodeStatus]) -> Inventory:
    """`known` has the nodes that have our spec, and are as we see them."""
    view = context.view
    nodes = sorted((node for node in view.nodes.values() if not node.handshake), key=lambda node: node.id)
    primaries = sorted(
        (node for node in nodes if node.is_primary and node.shard_id),
        key=lambda node: (node.owns_slots, node in known, node.config_epoch),
    )
    leaders = {node.shard_id: node for node in primaries}  # a replaced one may not know it yet
    others: dict[Node, list[Member]] = {}
    members = {node: _member(view, node, known) for node in nodes}
    for node in nodes:
        head = node.shard_primary
        head = head if head.owns_slots else leaders.get(head.shard_id, head)
        group = others.setdefault(head, [])
        if node is not head:
            group.append(members[node])
    groups = [
        Group(node.shard_id, node.slot_bits, members[node], tuple(others[node]))
        for node in nodes
        if node in others
    ]
    durable_replicas = context.settings.durable_replicas
    layout = Layout(spec.layout.shards, max(spec.layout.replicas, durable_replicas))
    unsaved = frozenset(node.id for node in nodes if reports.health_of(context, node) is Health.UNSAVED)
    has_record, allows_loss = keepers.is_in_force(view), context.settings.allows_data_loss
    return Inventory(
        layout, tuple(groups), spec.former_shards, durable_replicas, has_record, allows_loss, unsaved
    )


def _member(view: ClusterView, node: Node, known: Mapping[Node, NodeStatus]) -> Member:
    """Of three voters, a lost one stays: its return would let the shard survive the next failure."""
    if node in known:
        if not known[node].is_leaving:
            return Member(node.id, known[node])
        stays = (known.keys() - {node}).__contains__
        may_go = view.is_majority_where(stays) and keepers.is_majority_where(view, stays)
        is_about_to_resign = node.id in view.record.keepers.ids and len(view.record.keepers.ids) > MIN_VOTERS
        return Member(node.id, known[node], is_needed_for_quorum=is_about_to_resign or not may_go)
    is_lost = node.has_timed_out and (node.fail or node.noaddr)
    is_needed_for_quorum = len(known) < MIN_VOTERS if view.votes(node) else node.id in view.record.keepers.ids
    return Member(node.id, NO_STATUS, is_lost, is_needed_for_quorum, is_lost and view.is_displaced(node))

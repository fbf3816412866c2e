"""The reports of all nodes, combined into one picture. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import inf

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import MAX_PORT, Address
from shoal.cli.observe.events import NodeEvent
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.topology.conditions import InfoByNode
from shoal.cli.topology.endpoints import Endpoints
from shoal.cli.topology.liveness import is_down, replaced_nodes
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.views import LiveNode, NodeEntry, Topology, Unreachable, is_outside_any_cluster
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.history import Kind, Tag

_NODE_ID = re.compile(r"\b[0-9a-z]{40}\b")
_FINAL_ADDRESS = re.compile(r" (?P<ip>[0-9a-f.:]{2,45}):(?P<port>[0-9]{1,5})$")

Results = Mapping[Address, NodeReport | CliError | None]
"""What each probe has last found. None means that it has not finished yet."""


@dataclass(eq=False)
class Member:
    """A known node. Its `report` is None if it has not answered.

    `entry` is its own line of CLUSTER NODES, or else the newest that another node has.
    """

    entry: NodeEntry
    announced: Address
    report: NodeReport | None
    failure: CliError | None = None
    """Why it cannot be read at its announced address."""
    other_node_id: str = ""
    """The id of another node that answers there."""
    occupant: LiveNode | None = None
    """That node, if the tool has read it."""
    slots: int = 0
    is_linked: bool = False
    """For a standalone server: whether its primary or a replica has a working link to it."""
    is_overdue: bool = False
    """Whether its next report should have come by now."""
    is_late: bool = False
    """Whether its report is too old to tell what it does now."""
    is_local: bool = False
    """Whether `shoal up` runs it."""
    tried: Sequence[Address] = ()
    """The candidate addresses at which the node was not found."""

    @property
    def probed(self) -> list[Address]:
        """The addresses to read in the next round."""
        return list(dict.fromkeys((*self.tried, self.announced)))

    @property
    def id(self) -> str:
        return self.entry.id

    @property
    def shard(self) -> str:
        return self.entry.primary_id or self.id

    @property
    def is_displaced(self) -> bool:
        """Whether the tool or a peer has found another node in its place."""
        return bool(self.other_node_id) or "noaddr" in self.entry.flags

    @property
    def has_restarted_empty(self) -> bool:
        """Whether a node without peers, slots or keys runs in its place, as after the loss of its files."""
        node = self.occupant
        return node is not None and is_outside_any_cluster(node.view) and not node.may_have_keys

    def __str__(self) -> str:
        if self.report is not None:
            return str(self.report.node.address)
        if self.has_restarted_empty:  # no other member has its address
            return str(self.announced)
        return str(self.announced) if self.entry.is_addressable and not self.other_node_id else self.id[:8]


class ClusterPoll:
    """The cluster that `reference` belongs to, or a standalone server with its primary and replicas.

    If no node answers, `reference` is an old report. No result was asked for more than `age` rounds ago.
    """

    def __init__(self, reference: NodeReport, members: Sequence[Member], age: int) -> None:
        self.reference = reference
        self.is_cluster = reference.is_cluster
        self.age = age
        self.uncovered = ALL_SLOTS if self.is_cluster else 0
        for member in sorted(members, key=lambda each: (-each.entry.config_epoch, each.report is None)):
            member.slots = member.entry.slot_bits & self.uncovered
            self.uncovered &= ~member.slots
        self.members = {member.id: member for member in sorted(members, key=lambda each: each.announced)}
        self.live = {member: member.report for member in self.members.values() if member.report is not None}
        self.owners = [member for member in self.members.values() if member.slots]
        self.primaries = (
            self.owners if self.is_cluster else [each for each in members if each.entry.is_primary]
        )
        """The nodes that hold the keys."""
        self.topology = Topology(reference.node.address, tuple(report.node for report in self.live.values()))

    def is_down(self, node_id: str) -> bool:
        """Whether neither we nor any peer has a sign of life. Any error that a node replies with is one."""
        if member := self.members.get(node_id):
            has_replied = member.failure is not None and not isinstance(member.failure, ConnectionLostError)
            if has_replied or member.is_linked:
                return False
        return is_down(self.topology, node_id, self._hears)

    def down_among(self, node_ids: Iterable[str]) -> frozenset[str]:
        return frozenset(filter(self.is_down, node_ids))

    def _hears(self, viewer: LiveNode, entry: NodeEntry) -> bool:
        return self.live[self.members[viewer.id]].hears(entry)

    @property
    def migrations(self) -> list[Migration]:
        """The atomic migrations in progress, each as its source reports it."""
        running: dict[str, Migration] = {}
        for member, report in self.live.items():
            for job in report.migrations:
                if job.is_running and (job.source == member.id or job.name not in running):
                    running[job.name] = job
        return list(running.values())

    @property
    def voters(self) -> list[Member]:
        """The primaries with slots, unless a small cluster lets all its nodes vote."""
        if self.reference.fields.get("cluster_voting", "primaries") == "primaries":
            return self.owners
        return [
            member
            for member in self.members.values()
            if member.id in self.reference.node.listed_ids("cluster_voters")
        ]

    @property
    def is_self_managing(self) -> bool:
        return self.reference.node.is_self_managing

    @property
    def states(self) -> InfoByNode:
        return {member.id: report.fields for member, report in self.live.items()}

    def role_of(self, member: Member) -> str:
        if member.id in self.reference.node.listed_ids("cluster_witnesses"):
            return "witness"
        return "primary" if member.entry.is_primary else "replica"

    def owner_of(self, slot: int) -> Member | None:
        return next((member for member in self.owners if member.slots >> slot & 1), None)

    def replicas_of(self, primary: Member) -> list[Member]:
        return [member for member in self.members.values() if member.entry.primary_id == primary.id]

    def peers_of(self, member: Member) -> dict[Member, NodeReport]:
        """The other nodes that answer and know it."""
        return {
            peer: view for peer, view in self.live.items() if peer is not member and member.id in view.entries
        }

    def former_addresses(self, member: Member) -> list[Address]:
        """Where a member was before another node took its address, as far as its peers still tell."""
        texts = (
            text
            for report in self.live.values()
            for text in report.recent_event_texts(Kind.MEMBER, member.id, inf, tag=Tag.DISPLACED)[-1:]
        )
        matches = filter(None, map(_FINAL_ADDRESS.search, texts))
        found = [Address(each["ip"], int(each["port"])) for each in matches]
        found.append(Address(member.entry.hostname, member.entry.port))
        return [address for address in found if address.host and 0 < address.port <= MAX_PORT]

    def with_addresses(self, text: str) -> str:
        """Replace node ids with addresses."""
        return _NODE_ID.sub(lambda found: str(self.members.get(found[0], found[0][:8])), text)


def poll_from_view(
    view: Topology,
    states: InfoByNode,
    migrations: Sequence[Migration] = (),
    events: Mapping[str, Sequence[NodeEvent]] | None = None,
) -> ClusterPoll:
    """Build a poll from what a command has read or planned. It has no rates or clocks, and its time is 0."""
    reports = {}
    for node in view.nodes:
        fields = {**states.get(node.id, {}), **node.cluster_info}
        reports[node.id] = NodeReport(node, fields, time=0, round_trip=0, clock=None, migrations=migrations)
        reports[node.id].events = events.get(node.id) if events else None
    members = [Member(node.entry, node.address, reports[node.id]) for node in view.nodes]
    absent = {lost.entry.id: lost for lost in view.absent}
    for entry in _newest_entries(reports.values()).values():
        if entry.id not in reports:
            lost = absent.get(entry.id, Unreachable(entry, f"{view.seed} does not list it", entry.address))
            members.append(Member(entry, lost.address, None, ConnectionLostError(lost.reason)))
    poll = ClusterPoll(reports[view.nodes[0].id], members, age=0)
    poll.topology = view
    return poll


def cluster_members(
    reference: NodeReport, results: Results, endpoints: Endpoints | None = None
) -> list[Member]:
    """The nodes that `reference` and its peers know. Other servers are ignored."""
    by_id = {each.node.id: each for each in results.values() if isinstance(each, NodeReport)}
    views = [reference, *(by_id[node_id] for node_id in reference.entries if node_id in by_id)]
    entries = _newest_entries(views)
    for node_id, entry in entries.items():
        if _has_no_address(entry) and node_id in by_id:
            entries[node_id] = by_id[node_id].node.entry
    candidates = (endpoints or Endpoints(reference.node.address)).candidates(entries.values())
    members = [
        _find_member(entry, by_id.get(entry.id), candidates[entry.id], results) for entry in entries.values()
    ]
    successors = {old: new for view in views for old, new in replaced_nodes(view.node).items()}
    for member in members:
        if not (member.report or member.occupant) and (there := by_id.get(successors.get(member.id, ""))):
            member.occupant = there.node
            if member.has_restarted_empty:
                member.announced = there.node.address
                member.other_node_id = there.node.id
    return members


def _newest_entries(views: Iterable[NodeReport]) -> dict[str, NodeEntry]:
    """Return each known node's line with the greatest config epoch."""
    entries: dict[str, NodeEntry] = {}
    for entry in (entry for view in views for entry in view.entries.values()):
        if entry.id not in entries or entry.config_epoch > entries[entry.id].config_epoch:
            entries[entry.id] = entry
    return entries


def _has_no_address(entry: NodeEntry) -> bool:
    return "noaddr" in entry.flags and not entry.host


def _choose_address(
    node_id: str, candidates: Sequence[Address], results: Results
) -> tuple[Address, Sequence[Address]]:
    """Return the first candidate that leads to the node or is yet to be read, and those that have failed."""
    for index, address in enumerate(candidates):
        result = results.get(address)
        if result is None or (isinstance(result, NodeReport) and result.node.id == node_id):
            return address, candidates[:index]
    refusing = (address for address in candidates if isinstance(results[address], ReplyError))
    return next(refusing, candidates[0]), candidates


def _find_member(
    entry: NodeEntry, report: NodeReport | None, candidates: Sequence[Address], results: Results
) -> Member:
    """Combine a node's line of CLUSTER NODES with whatever has answered at its address."""
    if _has_no_address(entry) and report is None:  # the seed's host would lead to some other node
        return Member(entry, Address("", entry.port), None)
    address, tried = _choose_address(entry.id, candidates, results)
    member = Member(entry if report is None else report.node.entry, address, report, tried=tried)
    there = results.get(member.announced)
    if not isinstance(there, NodeReport):
        member.failure = there
    elif there.node.id == entry.id:
        member.report = there
        member.entry = there.node.entry
    else:
        member.other_node_id = there.node.id
        member.occupant = there.node
    return member

"""The readings of all nodes, combined into one picture. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.observe.reading import NodePoll
from shoal.cli.topology.conditions import States
from shoal.cli.topology.endpoints import Endpoints
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.views import NodeEntry, Topology
from shoal.cluster.slot_sets import ALL_SLOTS

_NODE_ID = re.compile(r"\b[0-9a-z]{40}\b")

Results = Mapping[Address, NodePoll | CliError | None]
"""What each probe has last found. None means that it has not finished yet."""


@dataclass(eq=False)
class Member:
    """A known node. Its `reading` is None if it has not answered.

    `line` is its own line of CLUSTER NODES, or else the newest that another node has.
    """

    line: NodeEntry
    announced: Address
    reading: NodePoll | None
    failure: CliError | None = None
    """Why it cannot be read at its announced address."""
    stranger: str = ""
    """The id of another node that answers there."""
    slots: int = 0
    is_linked: bool = False
    """For a standalone server: whether its primary or a replica has a working link to it."""
    is_late: bool = False
    """Whether its reading is too old to tell what it does now."""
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
        return self.line.id

    @property
    def shard(self) -> str:
        return self.line.primary_id or self.id

    def __str__(self) -> str:
        if self.reading is not None:
            return str(self.reading.node.address)
        return str(self.announced) if self.line.is_addressable and not self.stranger else self.id[:8]


class ClusterPoll:
    """The cluster that `root` belongs to, or a standalone server with its primary and replicas.

    If no node answers, `root` is an old reading. No result was asked for more than `age` rounds ago.
    """

    def __init__(self, root: NodePoll, members: Sequence[Member], age: int) -> None:
        self.root = root
        self.is_cluster = root.is_cluster
        self.age = age
        self.uncovered = ALL_SLOTS if self.is_cluster else 0
        for member in sorted(members, key=lambda each: (-each.line.config_epoch, each.reading is None)):
            member.slots = member.line.slot_bits & self.uncovered
            self.uncovered &= ~member.slots
        self.members = {member.id: member for member in sorted(members, key=lambda each: each.announced)}
        self.live = {member: member.reading for member in self.members.values() if member.reading is not None}
        self.owners = [member for member in self.members.values() if member.slots]
        self.primaries = (
            self.owners if self.is_cluster else [each for each in members if each.line.is_primary]
        )
        """The nodes that hold the keys."""
        self.topology = Topology(root.node.address, tuple(reading.node for reading in self.live.values()))

    @property
    def migrations(self) -> list[Migration]:
        """The atomic migrations in progress, each as its source reports it."""
        running: dict[str, Migration] = {}
        for member, reading in self.live.items():
            for job in reading.migrations:
                if job.is_running and (job.source == member.id or job.name not in running):
                    running[job.name] = job
        return list(running.values())

    @property
    def voters(self) -> list[Member]:
        """The primaries with slots, unless a small cluster lets all its nodes vote."""
        if self.root.fields.get("cluster_voting", "primaries") == "primaries":
            return self.owners
        return [
            member
            for member in self.members.values()
            if member.id in self.root.node.listed_ids("cluster_voters")
        ]

    @property
    def keeps_layout(self) -> bool:
        return self.root.node.keeps_layout

    @property
    def states(self) -> States:
        return {member.id: reading.fields for member, reading in self.live.items()}

    def role_of(self, member: Member) -> str:
        if member.id in self.root.node.listed_ids("cluster_witnesses"):
            return "witness"
        return "primary" if member.line.is_primary else "replica"

    def owner_of(self, slot: int) -> Member | None:
        return next((member for member in self.owners if member.slots >> slot & 1), None)

    def replicas_of(self, primary: Member) -> list[Member]:
        return [member for member in self.members.values() if member.line.primary_id == primary.id]

    def peers_of(self, member: Member) -> dict[Member, NodePoll]:
        """The other nodes that answer and know it."""
        return {
            peer: view for peer, view in self.live.items() if peer is not member and member.id in view.lines
        }

    def with_names(self, text: str) -> str:
        """Replace node ids with addresses."""
        return _NODE_ID.sub(lambda found: str(self.members.get(found[0], found[0][:8])), text)


def cluster_members(root: NodePoll, results: Results, endpoints: Endpoints | None = None) -> list[Member]:
    """The nodes that `root` and its peers know. Other servers are ignored."""
    by_id = {each.node.id: each for each in results.values() if isinstance(each, NodePoll)}
    views = [root, *(by_id[node_id] for node_id in root.lines if node_id in by_id)]
    lines: dict[str, NodeEntry] = {}
    for line in (line for view in views for line in view.lines.values()):
        if line.id not in lines or line.config_epoch > lines[line.id].config_epoch:
            lines[line.id] = line
    for node_id, line in lines.items():
        if _has_no_address(line) and node_id in by_id:
            lines[node_id] = by_id[node_id].node.line
    candidates = (endpoints or Endpoints(root.node.address)).candidates(lines.values())
    return [_find_member(line, by_id.get(line.id), candidates[line.id], results) for line in lines.values()]


def _has_no_address(line: NodeEntry) -> bool:
    return "noaddr" in line.flags and not line.host


def _choose_address(
    node_id: str, candidates: Sequence[Address], results: Results
) -> tuple[Address, Sequence[Address]]:
    """Return the first candidate that leads to the node or is yet to be read, and those that have failed."""
    for index, address in enumerate(candidates):
        result = results.get(address)
        if result is None or (isinstance(result, NodePoll) and result.node.id == node_id):
            return address, candidates[:index]
    refusing = (address for address in candidates if isinstance(results[address], ReplyError))
    return next(refusing, candidates[0]), candidates


def _find_member(
    line: NodeEntry, reading: NodePoll | None, candidates: Sequence[Address], results: Results
) -> Member:
    """Combine a node's line of CLUSTER NODES with whatever has answered at its address."""
    if _has_no_address(line) and reading is None:  # the seed's host would lead to some other node
        return Member(line, Address("", line.port), None)
    address, tried = _choose_address(line.id, candidates, results)
    member = Member(line if reading is None else reading.node.line, address, reading, tried=tried)
    there = results.get(member.announced)
    if not isinstance(there, NodePoll):
        member.failure = there
    elif there.node.id == line.id:
        member.reading = there
        member.line = there.node.line
    else:
        member.stranger = there.node.id
    return member

"""Nodes that have lost their disks: how the tool recognizes them, and what it advises. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from shoal.cli.topology.views import LiveNode, NodeEntry, Topology


@dataclass(frozen=True, slots=True)
class Replacements:
    """A cluster in which empty `newcomers` have replaced the `missing` members, as after a lost disk."""

    member: LiveNode
    newcomers: Sequence[LiveNode]
    missing: Sequence[NodeEntry]

    def advice(self) -> list[str]:
        """Return the manual steps that add the empty nodes and remove the lost ones."""
        seed = self.member.address
        lines = [_takeover_advice(entry) for entry in self.missing if entry.ranges]
        for node in self.newcomers:
            if obstacle := node.cluster_info.get("cluster_rejoin_obstacle"):
                lines.append(f"{node.address} refuses to rejoin: {obstacle}.")
            role = "" if node.is_witness else " --replica"
            lines.append(f"Add the empty node: shoal add-node {node.address} {seed}{role}")
        lines += [f"Then remove the lost one: shoal del-node {seed} {entry.id}" for entry in self.missing]
        return lines


def find_replacements(nodes: Sequence[LiveNode]) -> Replacements | None:
    """Recognize one cluster in which some nodes have lost their disks. Return None for anything else.

    A node that has begun to rejoin is no longer empty, and may not know all members yet.
    """
    member = min(nodes, key=lambda node: (-len(_known_ids(node)), str(node.address)))
    known = _known_ids(member)
    given = {node.id for node in nodes}
    newcomers = [node for node in nodes if node.id not in known]
    missing = [entry for entry in member.view if entry.id in known - given]
    is_related = all(_is_empty(node) or _known_ids(node) & known for node in newcomers)
    is_cluster = len(known) > 1
    each_replaces_one = len(newcomers) <= len(missing)
    # In a single shard, an empty node may have rejoined by itself so far that `member` knows it.
    may_be_rejoining = bool(newcomers) or member.has_single_shard_directive
    if is_cluster and is_related and each_replaces_one and may_be_rejoining:
        return Replacements(member, newcomers, missing)
    return None


def _known_ids(node: LiveNode) -> set[str]:
    return {entry.id for entry in node.view if "handshake" not in entry.flags}


def _is_empty(node: LiveNode) -> bool:
    return len(_known_ids(node)) == 1 and not (node.keys or node.entry.ranges)


def has_rejoined(view: Topology, node: LiveNode) -> bool:
    """Whether `node` is a replica or a witness of this single shard already, or is about to be one."""
    primary = view.single_shard
    if primary is None or primary.id not in _known_ids(node):
        return False
    return node.is_witness or node.entry.primary_id == primary.id


def lost_node_warnings(view: Topology) -> Iterator[str]:
    """Yield a warning with advice for each node whose address another node has taken."""
    for entry in view.displaced:
        if entry.ranges:
            advice = _takeover_advice(entry)
        elif any(node.is_self_managing for node in view.nodes):
            advice = (
                f"The cluster forgets it once it is replaced. If that stalls: shoal why cluster {view.seed}"
            )
        elif view.single_shard is not None:
            advice = (
                f"An empty node there replaces it by itself, or the log of {view.single_shard.address} says "
                f"why not. To go on without it: shoal del-node {view.seed} {entry.id}"
            )
        else:
            advice = f"Add a node with shoal add-node, and then run: shoal del-node {view.seed} {entry.id}"
        yield f"Node {entry.id} is lost: another node has taken its address. {advice}"


def _takeover_advice(entry: NodeEntry) -> str:
    return (
        f"The slots of {entry.id[:8]} need a new primary. If no majority is left to elect one, send "
        "CLUSTER FAILOVER TAKEOVER to its most recent replica."
    )

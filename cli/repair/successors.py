"""Who stands in for a node that an open slot names and that is gone. Pure.

How it arises: a slot is on its way from one primary to another, and the other one dies. Its replica takes
over, with the keys that had arrived. But the slot's owner may go on naming the dead node as the target:
Redis 7 never changes that mark.
What goes wrong without: the keys that had moved are looked for on a dead node, though its successor has them.
If there is no successor, they are nowhere else: then the slot stays open, for closing it would make clients
write those keys once more, and when the node comes back each has two values.

A successor is known by one of these signs, the surest first: the node follows it as a replica; it is the one
primary that answers in the node's shard (CLUSTER SHARDS, not in Redis 7.0); it is the only one that holds
keys of the slots that were on their way to the node, or marks them as coming.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.cli.key_counts import KeyCounts
from shoal.cli.replies import Reply
from shoal.cli.topology import ClusterView

Shards = Sequence[frozenset[str]]
"""The ids of the nodes of each shard."""


def missing_targets(view: ClusterView) -> dict[str, list[int]]:
    """Nodes that slots are on their way to and that are no primary here, each with these slots."""
    primaries = {node.id for node in view.primaries}
    missing: dict[str, list[int]] = {}
    for node in view.primaries:
        for slot, target in node.line.migrating:
            if target not in primaries:
                missing.setdefault(target, []).append(slot)
    return missing


def find_successors(view: ClusterView, counts: KeyCounts, shards: Shards) -> dict[str, str]:
    """For each missing target the primary that has replaced it, if one has."""
    successors: dict[str, str] = {}
    for target, slots in missing_targets(view).items():
        for candidates in (
            _followed(view, target),
            _shard_mates(view, target, shards),
            _holders(view, counts, slots),
        ):
            if len(candidates) == 1:
                (successors[target],) = candidates
                break
    return successors


def _followed(view: ClusterView, node_id: str) -> set[str]:
    """Whom the node follows by what others say, unless nobody does."""
    lines = {line.id: line for node in view.nodes for line in node.view if line.primary_id}
    followed = lines[node_id].primary_id if node_id in lines else None
    return {node.id for node in view.primaries if node.id == followed}


def _shard_mates(view: ClusterView, node_id: str, shards: Shards) -> set[str]:
    mates = {mate for shard in shards if node_id in shard for mate in shard}
    return {node.id for node in view.primaries if node.id in mates}


def _holders(view: ClusterView, counts: KeyCounts, slots: Iterable[int]) -> set[str]:
    """Who has a part of these slots without owning them."""
    owners = {slot: {node.id for node in nodes} for slot, nodes in view.owners().items()}
    wanted = set(slots)
    holders = {node for slot in wanted for node in set(counts.get(slot, ())) - owners.get(slot, set())}
    marked = {node.id for node in view.primaries if wanted & {slot for slot, _ in node.line.importing}}
    return holders | marked


def parse_shards(reply: Reply) -> Shards:
    """The nodes of each shard in an answer to CLUSTER SHARDS; none if it makes no sense or is an error."""
    shards: list[frozenset[str]] = []
    for shard in reply if isinstance(reply, list) else ():
        nodes = shard[3] if isinstance(shard, list) and len(shard) > 3 else None
        ids = [
            node[1].decode("ascii", "replace")
            for node in (nodes if isinstance(nodes, list) else ())
            if isinstance(node, list) and len(node) > 1 and isinstance(node[1], bytes)
        ]
        shards.append(frozenset(ids))
    return shards

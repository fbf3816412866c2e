"""Find the successor of a migration target that has failed. No I/O.

How it arises: the target of a migration dies, and its replica takes over with the keys that had arrived. The
source may still name the dead node, because Redis 7 never updates the mark.
Why it matters: clients are sent to a dead node for keys that its successor has. Without a successor, those
keys exist nowhere else, so the slot must stay open. Otherwise clients would write them again, and each would
have two values when the node returns.

A primary is the successor if, from most to least reliable:

1. the old target is now its replica;
2. it is the only reachable primary in the old target's shard (CLUSTER SHARDS; not in Redis 7.0);
3. it is the only other node that has keys of the migrating slots or marks them as importing.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.cli.network.replies import Reply
from shoal.cli.topology.key_counts import KeyCounts
from shoal.cli.topology.views import Topology

Shards = Sequence[frozenset[str]]
"""The ids of the nodes of each shard."""


def missing_targets(view: Topology) -> dict[str, list[int]]:
    """Map each migration target that is not a reachable primary to its slots."""
    primaries = {node.id for node in view.primaries}
    missing: dict[str, list[int]] = {}
    for node in view.primaries:
        for slot, target in node.entry.migrating:
            if target not in primaries:
                missing.setdefault(target, []).append(slot)
    return missing


def find_successors(view: Topology, counts: KeyCounts, shards: Shards) -> dict[str, str]:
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


def _followed(view: Topology, node_id: str) -> set[str]:
    """Return the node's primary according to the other nodes, if it has one."""
    entries = {entry.id: entry for node in view.nodes for entry in node.view if entry.primary_id}
    followed = entries[node_id].primary_id if node_id in entries else None
    return {node.id for node in view.primaries if node.id == followed}


def _shard_mates(view: Topology, node_id: str, shards: Shards) -> set[str]:
    mates = {mate for shard in shards if node_id in shard for mate in shard}
    return {node.id for node in view.primaries if node.id in mates}


def _holders(view: Topology, counts: KeyCounts, slots: Iterable[int]) -> set[str]:
    """Return the nodes that import these slots, or hold their keys without owning them."""
    owners = view.owners()
    wanted = set(slots)
    holders = {node for slot in wanted for node in counts.get(slot, ()) if node not in owners.get(slot, ())}
    marked = {node.id for node in view.primaries if wanted & {slot for slot, _ in node.entry.importing}}
    return holders | marked


def parse_shards(reply: Reply) -> Shards:
    """Extract each shard's node ids from a CLUSTER SHARDS reply. Errors and malformed parts give none."""
    if not isinstance(reply, list):
        return []
    shards: list[frozenset[str]] = []
    for shard in reply:
        nodes = shard[3] if isinstance(shard, list) and len(shard) > 3 else None
        ids = [
            node[1].decode("ascii", "replace")
            for node in (nodes if isinstance(nodes, list) else ())
            if isinstance(node, list) and len(node) > 1 and isinstance(node[1], bytes)
        ]
        shards.append(frozenset(ids))
    return shards

"""Recognize the nodes of an interrupted `shoal create`. No I/O.

The same command line gives the same plan, and `form_cluster` follows it in stages: config epochs from 1 to
the number of nodes, then slots, then MEET, then REPLICATE. Nodes that are at one of these stages are resumed.

A finished cluster that an operator has changed is at none. A removed node is alone although replicas exist,
or remembers the greater epoch of a peer. A node that has joined later has none of those epochs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.cli.network.addresses import Address
from shoal.cli.topology.lost_nodes import is_alone, known_ids
from shoal.cli.topology.slot_plans import Shard
from shoal.cli.topology.views import LiveNode


def is_partly_formed(nodes: Sequence[LiveNode], shards: Sequence[Shard]) -> bool:
    """Whether `form_cluster` has begun with this plan, and has not finished."""
    ids = {node.address: node.id for node in nodes}
    if len(set(ids.values())) < len(nodes) or not all(_fits_plan(node, shards, ids) for node in nodes):
        return False
    alone = [node for node in nodes if is_alone(node)]
    if any(map(_remembers_peers, alone)):
        return False
    if not has_initial_epochs(nodes):
        has_begun = any(node.entry.config_epoch or node.entry.ranges for node in nodes)
        return has_begun and len(alone) == len(nodes) and not any(node.may_have_keys for node in nodes)

    replicas = sum(not node.entry.is_primary for node in nodes)
    if sum(bool(node.entry.ranges) for node in nodes) < len(shards):
        return len(alone) == len(nodes)
    if alone and replicas:
        return False
    have_all_met = all(len(known_ids(node)) == len(nodes) for node in nodes)
    return not have_all_met or replicas < sum(len(shard.replicas) for shard in shards)


def has_initial_epochs(nodes: Sequence[LiveNode]) -> bool:
    """Whether the first stage is complete. A replica shows its primary's epoch, so it is left out."""
    epochs = [node.entry.config_epoch for node in nodes if node.entry.is_primary]
    return len(set(epochs)) == len(epochs) and all(1 <= epoch <= len(nodes) for epoch in epochs)


def _fits_plan(node: LiveNode, shards: Sequence[Shard], ids: Mapping[Address, str]) -> bool:
    """Whether the node has nothing but what the plan gives it, and what clients have written since."""
    entry = node.entry
    if node.is_self_managing or entry.importing or not known_ids(node) <= set(ids.values()):
        return False
    if entry.config_epoch > len(ids):
        return False
    if entry.ranges:
        return any(
            each.primary == node.address and entry.ranges == ((each.first, each.last),) for each in shards
        )
    if not entry.is_primary:
        return any(node.address in each.replicas and entry.primary_id == ids[each.primary] for each in shards)
    return not node.may_have_keys


def _remembers_peers(node: LiveNode) -> bool:
    """Whether a node has seen a greater epoch than its own."""
    return node.cluster_info.get("cluster_current_epoch") != str(node.entry.config_epoch)

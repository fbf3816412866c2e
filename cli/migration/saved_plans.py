"""Turn a plan of slot moves into JSON, and find out later what is left of it. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from shoal.cli.topology.health import find_open_slots
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cluster.plans import Move
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, slots_of


def encode_plan(view: Topology, moves: Sequence[Move]) -> list[object]:
    """List each shard's members, and its slot sets before and after the moves."""
    after = {node.id: node.entry.slot_bits for node in view.primaries}
    for move in moves:
        after[move.source] &= ~bits_of(move.slots)
        after[move.target] |= bits_of(move.slots)
    return [
        {
            "members": [each.id for each in (node, *view.replicas_of(node.id))],
            "before": hex(node.entry.slot_bits),
            "after": hex(after[node.id]),
        }
        for node in view.primaries
    ]


def remaining_moves(view: Topology, plan: Any) -> list[Move] | None:
    """Return the moves that complete an encoded plan, between the shards' current primaries.

    Returns None if the plan is outdated, because a slot has moved or is moving somewhere else.
    """
    leaving: dict[str, int] = {}
    arriving: dict[str, int] = {}
    for shard in plan:
        before = int(shard["before"], 16) & ALL_SLOTS
        after = int(shard["after"], 16) & ALL_SLOTS
        primary = _current_primary(view, shard["members"])
        if primary is None and after:
            return None
        if primary is None:
            continue  # it has given away its last slot, and become a replica
        owned = primary.entry.slot_bits
        if owned & ~(before | after):
            return None
        leaving[primary.id] = owned & ~after
        arriving[primary.id] = after & ~owned

    moves = [
        Move(source, target, tuple(slots_of(common)))
        for target in arriving
        for source in leaving
        if (common := leaving[source] & arriving[target])
    ]
    targets = {slot: move.target for move in moves for slot in move.slots}
    is_complete = len(targets) == sum(slots.bit_count() for slots in arriving.values())
    is_diverted = any(targets.get(each.slot, each.target) != each.target for each in find_open_slots(view))
    return moves if is_complete and not is_diverted else None


def _current_primary(view: Topology, members: Sequence[str]) -> LiveNode | None:
    primaries = (node for node in view.primaries if node.id in members)
    return max(primaries, key=lambda node: node.slot_count, default=None)

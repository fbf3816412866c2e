"""Plan a rebalance that evens out keys or bytes instead of slots. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from fractions import Fraction

from shoal.cli.topology.slot_plans import weights_of
from shoal.cluster.plans import Move, apportion


def plan_by_load(
    slots: Mapping[str, Sequence[int]],
    loads: Mapping[int, int],
    weights: Mapping[str, Fraction],
    threshold_percent: float,
) -> list[Move]:
    """Plan the moves that bring each node close to its weighted share of the slots' total load.

    A slot moves only if that brings both nodes closer to their shares. So a node keeps a slot that is too
    large for all others, and gives away small ones instead. A node with weight 0 gives away everything. Any
    other node keeps at least one slot, or it would become a replica.
    """
    held = {node: sum(loads[slot] for slot in own) for node, own in slots.items()}
    shares = dict(zip(slots, apportion(sum(held.values()), weights_of(slots, weights)), strict=True))
    surplus = {node: held[node] - shares[node] for node in slots}
    leaving = [node for node in slots if not weights[node] and slots[node]]
    if not leaving and all(abs(surplus[node]) * 100 <= threshold_percent * shares[node] for node in slots):
        return []
    staying = [node for node in slots if weights[node]]
    routes: dict[tuple[str, str], list[int]] = {}
    for source in leaving + [node for node in staying if surplus[node] > 0]:
        target = min(staying, key=surplus.__getitem__)
        left = len(slots[source])
        for slot in sorted(slots[source]):
            load = loads[slot]
            if load >= -2 * surplus[target]:  # staying with one target keeps ranges of slots together
                target = min(staying, key=surplus.__getitem__)
            improves_both = 0 < load < 2 * min(surplus[source], -surplus[target])
            if source in leaving or (left > 1 and improves_both):
                routes.setdefault((source, target), []).append(slot)
                surplus[source] -= load
                surplus[target] += load
                left -= 1
    return [Move(source, target, tuple(moved)) for (source, target), moved in routes.items()]

"""Generated clusters for the planner's tests and its benchmark."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from shoal.cli.planning.planner import Plan
from shoal.cli.planning.request import Request
from shoal.cluster.plans import even_ranges
from shoal.cluster.slots import SLOT_COUNT, slot_ranges

SHAPES = ("even", "zipf", "huge")


def costs_of(shape: str, rng: Random, slots: int = SLOT_COUNT) -> dict[int, int]:
    if shape == "zipf":
        costs = [10**6 // rank for rank in range(1, slots + 1)]
    else:
        costs = [rng.randrange(50, 150) for _ in range(slots)]
    if shape == "huge":
        costs[:4] = [rng.randrange(10 * slots, 100 * slots) for _ in range(4)]
    rng.shuffle(costs)
    return dict(enumerate(costs))


def even_cluster(shards: int, costs: dict[int, int] | None = None, slots: int = SLOT_COUNT) -> Request:
    owned = {
        f"s{index}": range(first * slots // SLOT_COUNT, (last + 1) * slots // SLOT_COUNT)
        for index, (first, last) in enumerate(even_ranges(shards))
    }
    return Request(owned, dict.fromkeys(owned, 1), threshold=2, costs=costs)


def with_weight(request: Request, shard: str, weight: int) -> Request:
    """Change a shard's weight, or add an empty shard."""
    slots = {**request.slots, shard: request.slots.get(shard, ())}
    return replace(request, slots=slots, weights={**request.weights, shard: weight})


def after(request: Request, plan: Plan) -> Request:
    """The same request once the plan has run."""
    slots = {shard: set(own) for shard, own in request.slots.items()}
    free = dict(request.free)
    for move in plan.moves:
        assert move.slots and set(move.slots) <= slots[move.source]
        slots[move.source] -= set(move.slots)
        slots[move.target] |= set(move.slots)
        for shard, sign in ((move.source, 1), (move.target, -1)):
            if shard in free:
                free[shard] += sign * sum(request.sizes[slot] for slot in move.slots)
    return replace(request, slots={shard: sorted(own) for shard, own in slots.items()}, free=free)


def held(request: Request) -> dict[str, float]:
    costs = request.costs
    return {
        shard: sum(costs.get(slot, 0) for slot in own) if costs else len(own)
        for shard, own in request.slots.items()
    }


def fullest(request: Request) -> float:
    weights = request.weights
    return max(cost / weights[shard] for shard, cost in held(request).items() if weights[shard])


def range_count(request: Request) -> int:
    return sum(len(slot_ranges(own)) for own in request.slots.values())

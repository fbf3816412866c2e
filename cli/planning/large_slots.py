"""Places the large slots of a draft, as if all others could then fill any gap. No I/O.

This is bin packing. A search with backtracking tries to keep every shard below a cap, and a bisection finds
the lowest cap that works. For a few slots that is exhaustive. For many, the search gives up early, and is
about as good as placing the largest first.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from math import inf

from shoal.cli.planning.draft import Draft, water_level

_PRECISION = 1.005
_TOLERANCE = 1.02
"""Large slots may exceed a share by this factor without a further attempt to spread them."""
_BACKTRACKS = 20_000
"""The limit for one search. It is divided by the number of shards, because each step looks at them all."""

_Placement = Mapping[int, str]


def place_large_slots(draft: Draft) -> dict[str, float]:
    """Move large slots so that the fullest shard is as low as possible, then the next, and so on.

    Returns their cost on each shard.
    """
    model = draft.model
    large = sorted(model.large - model.fixed, key=lambda slot: (-model.cost[slot], -model.size[slot], slot))
    slots = large
    shards = model.staying
    total = model.total
    while slots and shards:
        level = water_level(total, (draft.bounds(shard, draft.fixed_cost[shard]) for shard in shards))
        placement = _best_placement(draft, slots, shards, level)
        for slot, shard in placement.items():
            draft.move([slot], shard)
        levels = _levels(draft, placement)
        peak = max(levels.values())
        if peak <= level * _TOLERANCE or peak == inf:
            break
        settled = [shard for shard in levels if levels[shard] * _TOLERANCE >= peak]
        total -= sum(levels[shard] * model.weight[shard] for shard in settled)
        shards = [shard for shard in shards if shard not in settled]
        slots = [slot for slot in slots if placement[slot] not in settled]
    return _costs(draft, {slot: draft.owner[slot] for slot in large})


def _costs(draft: Draft, placement: _Placement) -> dict[str, float]:
    costs: dict[str, float] = {}
    for slot, shard in placement.items():
        costs[shard] = costs.get(shard, 0) + draft.model.cost[slot]
    return costs


def _levels(draft: Draft, placement: _Placement) -> dict[str, float]:
    """The level of each shard with large slots, if it gave away all the others that it may."""
    weights = draft.model.weight
    return {
        shard: (draft.fixed_cost[shard] + cost) / weights[shard] if weights[shard] else inf
        for shard, cost in _costs(draft, placement).items()
    }


def _best_placement(draft: Draft, slots: Sequence[int], shards: Sequence[str], level: float) -> _Placement:
    """Bisect between the least cap that could work and that of the slots as they lie."""
    model = draft.model
    best: _Placement = {slot: draft.owner[slot] for slot in slots}
    low = max(level, model.cost[slots[0]] / max(model.weight[shard] for shard in shards))
    high = max(_levels(draft, best).values())
    cap = low * _PRECISION  # this mostly works
    while high > low * _PRECISION:
        if found := _Search(draft, slots, shards, cap).run():
            best = found
            high = min(cap, max(_levels(draft, best).values()))
        else:
            low = cap
        cap = (low + high) / 2
    return best


class _Search:
    """A depth-first search for a placement in which no shard exceeds its memory, or the level `cap`."""

    def __init__(self, draft: Draft, slots: Sequence[int], shards: Sequence[str], cap: float) -> None:
        model = draft.model
        self._draft = draft
        self._slots = slots
        self._takers = [shard for shard in shards if model.takes(shard)]
        self._space = {shard: cap * model.weight[shard] - draft.fixed_cost[shard] for shard in shards}
        self._cost = dict(draft.cost)
        """Includes the slots that are not placed yet, so that few of them are displaced."""
        self._room = dict(draft.room)
        for slot in slots:
            self._room[draft.owner[slot]] += model.memory_for(slot, draft.owner[slot])

    def run(self) -> _Placement | None:
        placed: list[str] = []
        choices = [self._choices(self._slots[0])]
        backtracks = _BACKTRACKS // len(self._space)
        while True:
            if (shard := next(choices[-1], None)) is not None:
                self._count(self._slots[len(placed)], shard, 1)
                placed.append(shard)
                if len(placed) == len(self._slots):
                    return dict(zip(self._slots, placed, strict=True))
                choices.append(self._choices(self._slots[len(placed)]))
            elif placed and backtracks:
                backtracks -= 1
                choices.pop()
                shard = placed.pop()
                self._count(self._slots[len(placed)], shard, -1)
            else:
                return None

    def _choices(self, slot: int) -> Iterator[str]:
        """Yield the shards that can have a slot: its owner, so that little moves, and then the emptiest."""
        owner = self._draft.owner[slot]
        if owner in self._space and self._fits(slot, owner):
            yield owner
        others = [shard for shard in self._takers if shard != owner and self._fits(slot, shard)]
        yield from sorted(others, key=lambda shard: self._cost[shard] / self._draft.model.weight[shard])

    def _fits(self, slot: int, shard: str) -> bool:
        model = self._draft.model
        return model.cost[slot] <= self._space[shard] and model.memory_for(slot, shard) <= self._room[shard]

    def _count(self, slot: int, shard: str, sign: int) -> None:
        """Add a slot to a shard's sums, or with -1 take it back."""
        model = self._draft.model
        cost = sign * model.cost[slot]
        self._space[shard] -= cost
        self._room[shard] -= sign * model.memory_for(slot, shard)
        self._cost[shard] += cost
        self._cost[self._draft.owner[slot]] -= cost

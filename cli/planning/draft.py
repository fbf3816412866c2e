"""The slot map on which the planner works, and the figures that it derives from a request. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf
from typing import NamedTuple

from shoal.cli.planning.request import Request
from shoal.cluster.slots import SLOT_COUNT

_BASE_SHARE = 0.01
"""All slots together count for this part of the total cost even when empty, so that future keys spread."""
_LARGE_SHARE = 0.02
_LARGE_AVERAGES = 4


class Model:
    """The constants of one plan.

    A *large slot* has over 2% of the average shard's cost, or of its bytes where memory is limited. It also
    has over four times that of the average slot, which matters only with very many shards.
    """

    def __init__(self, request: Request) -> None:
        self.request = request
        heaviest = max(request.weights.values())
        self.weight = {shard: float(request.weights[shard] / heaviest) for shard in request.slots}
        self.staying = [shard for shard, weight in self.weight.items() if weight]
        self.origin = {slot: shard for shard, own in request.slots.items() for slot in own}
        self.fixed = frozenset(request.fixed)
        self.size = {slot: request.sizes.get(slot, 0) for slot in self.origin}

        measured = {slot: request.costs.get(slot, 0) for slot in self.origin} if request.costs else {}
        self.is_measured = any(measured.values())
        self.measured: Mapping[int, float] = measured if self.is_measured else dict.fromkeys(self.origin, 1)
        """Each slot's cost as the operator sees it."""
        total = sum(self.measured.values())
        base = _BASE_SHARE * max(total, request.expected_cost) / len(self.origin) if self.is_measured else 0
        self.cost = {slot: cost + base for slot, cost in self.measured.items()}
        self.total = total + base * len(self.origin)
        self.mean_level = self.total / sum(self.weight.values())

        large_part = max(_LARGE_SHARE / len(self.staying), _LARGE_AVERAGES / SLOT_COUNT)
        self.grain = large_part * self.total if self.is_measured else 1
        """The greatest cost of a slot that is not large."""
        total_size = sum(self.size.values())
        bulk = large_part * total_size if request.free else inf
        self.large = {slot for slot, cost in self.cost.items() if cost > self.grain or self.size[slot] > bulk}

        self.effort = dict(self.cost)
        """The data that moves with each slot, scaled to the unit of cost. A drain has no data to save."""
        if total_size:
            for slot, shard in self.origin.items():
                if self.weight[shard]:
                    self.effort[slot] = self.size[slot] * total / total_size + base

    @property
    def has_only_large_slots(self) -> bool:
        """Whether all other slots together have next to no cost and no data."""
        small = self.origin.keys() - self.large
        return self.is_measured and all(
            sum(amounts[slot] for slot in small) <= 2 * _BASE_SHARE * self.total
            for amounts in (self.cost, self.effort)
        )

    def takes(self, shard: str) -> bool:
        return bool(self.weight[shard]) and shard not in self.request.closed

    def memory_for(self, slot: int, shard: str) -> int:
        """The bytes that a shard needs to end up with a slot."""
        return 0 if self.origin[slot] == shard else self.size[slot]


class Draft:
    """An owner for each slot, with the sums for each shard."""

    def __init__(self, model: Model, owner: Mapping[int, str]) -> None:
        self.model = model
        self.owner = dict(owner)
        self.movable: dict[str, set[int]] = {shard: set() for shard in model.weight}
        self.count = dict.fromkeys(model.weight, 0)
        self.cost = dict.fromkeys(model.weight, 0.0)
        self.fixed_cost = dict.fromkeys(model.weight, 0.0)
        self.room = {shard: max(model.request.free.get(shard, inf), 0) for shard in model.weight}
        """Slots that leave make no room, because others may arrive before their memory is freed."""
        self.full: set[str] = set()
        """The shards that have had no room for slots that they should take."""
        for slot, shard in self.owner.items():
            self.count[shard] += 1
            self.cost[shard] += model.cost[slot]
            self.room[shard] -= model.memory_for(slot, shard)
            if slot in model.fixed:
                self.fixed_cost[shard] += model.cost[slot]
            else:
                self.movable[shard].add(slot)

    def move(self, slots: Iterable[int], target: str) -> None:
        model = self.model
        for slot in slots:
            source = self.owner[slot]
            self.owner[slot] = target
            self.movable[source].remove(slot)
            self.movable[target].add(slot)
            for shard, sign in ((source, -1), (target, 1)):
                self.count[shard] += sign
                self.cost[shard] += sign * model.cost[slot]
                self.room[shard] -= sign * model.memory_for(slot, shard)

    @property
    def stranded(self) -> int:
        """The number of slots that have yet to leave the shards of weight 0."""
        return sum(len(own) for shard, own in self.movable.items() if not self.model.weight[shard])

    def level(self, shard: str) -> float:
        """A shard's cost for each unit of its weight."""
        return self.cost[shard] / self.model.weight[shard]

    def bounds(self, shard: str, floor: float) -> Bounds:
        """The costs that a shard can reach, if it keeps at least `floor`."""
        cost = self.cost[shard]
        return Bounds(self.model.weight[shard], min(floor, cost), inf if self.model.takes(shard) else cost)


class Bounds(NamedTuple):
    weight: float
    least: float
    most: float

    def share_at(self, level: float) -> float:
        return min(max(level * self.weight, self.least), self.most)


def water_level(total: float, shards: Iterable[Bounds]) -> float:
    """Find the level at which the shares of these shards add up to `total` (water-filling)."""
    missing = total
    steps = []
    for weight, least, most in shards:
        missing -= least
        if weight:
            steps += [(least / weight, weight), (most / weight, -weight)]
    level = 0.0
    width = 0.0  # the weight of the shards whose shares rise with the level
    for height, change in sorted(steps):
        if width > 0 and width * (height - level) >= missing:
            return level + missing / width
        if height == inf:
            break
        missing -= width * (height - level)
        level = height
        width += change
    return level

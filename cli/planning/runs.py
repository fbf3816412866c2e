"""Evens out a draft by moving runs of slots from shards above their share to those below it. No I/O.

A *run of slots* is a stretch of one shard's slots, in their order.
It skips large slots that the target cannot take.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from enum import IntEnum
from itertools import accumulate
from math import inf
from typing import NamedTuple

from shoal.cli.planning.draft import Draft, water_level

_INNER_STARTS = 16
"""A run may begin at the edge of a range, or at one of this many points in between."""
_RANGE_PRICE = 0.002
"""One more range in the slot map is as bad as moving this part of a shard's data."""
_COUNT_PRICE = 0.1
"""One slot further from an even number of slots is as bad as moving this part of an average slot's data."""
_LOPSIDED = 0.1
"""A run that costs no more than a small slot may not leave the slot counts this much less even."""
_CLOSE_ENOUGH = 0.002
"""Measured costs within this part of a share are not worth another range."""
_FUTILE = 0.02
"""A shard that cannot get down to its share keeps its other slots, if they add only this part."""


class _End(IntEnum):
    """Why a run ends where it does."""

    NO_ROOM = 0
    REACHED = 1
    NO_SLOTS = 2
    """The source's slots end there, or a large one follows. Another run may go on."""


class _Run(NamedTuple):
    price: float
    end: _End
    slots: list[int]
    cost: float


def move_runs(draft: Draft, kept: Mapping[str, float]) -> None:
    """Bring each shard to its share, or as near as it gets while it keeps the cost in `kept`.

    The shard that is furthest above gives to the one furthest below, until one of them is done. The shares
    of the others are then computed again, so rounding errors do not add up, and n shards need fewer than n
    transfers.
    """
    model = draft.model
    floors = _floors(draft, kept)
    active = list(model.weight)
    while len(active) > 1:
        bounds = {shard: draft.bounds(shard, floors[shard]) for shard in active}
        level = water_level(sum(draft.cost[shard] for shard in active), bounds.values())
        surplus = {shard: draft.cost[shard] - bounds[shard].share_at(level) for shard in active}
        source = max(active, key=surplus.__getitem__)
        target = min(active, key=surplus.__getitem__)
        amount = min(surplus[source], -surplus[target])
        if amount <= 0:
            return
        is_close = all(abs(surplus[each]) <= _CLOSE_ENOUGH * level * model.weight[each] for each in active)
        if model.is_measured and is_close:
            return
        end = _transfer(draft, source, target, amount)
        is_target_done = end is _End.NO_ROOM or (end is _End.REACHED and amount < surplus[source])
        active.remove(target if is_target_done else source)


def _floors(draft: Draft, kept: Mapping[str, float]) -> dict[str, float]:
    """The cost that each shard keeps. One that stays keeps a slot, or it would become a replica."""
    model = draft.model
    floors = dict(draft.fixed_cost)
    for shard in model.staying:
        largest = max((model.cost[slot] for slot in draft.movable[shard]), default=0)
        floors[shard] += max(largest, kept.get(shard, 0))
        is_above_share = floors[shard] > model.mean_level * model.weight[shard]
        if model.is_measured and is_above_share and draft.cost[shard] <= floors[shard] * (1 + _FUTILE):
            floors[shard] = draft.cost[shard]
    return floors


def _transfer(draft: Draft, source: str, target: str, amount: float) -> _End:
    """Move the cheapest runs until their cost is as near to `amount` as whole slots get."""
    model = draft.model
    while True:
        too_costly = {slot for slot in model.large if model.cost[slot] > amount + model.grain / 2}
        too_bulky = {slot for slot in model.large if model.size[slot] > draft.room[target]} - too_costly
        slots = sorted(draft.movable[source] - too_costly - too_bulky)
        run = min(_runs(draft, slots, target, amount), key=lambda run: (run.price, run.end), default=None)
        if run is None or (run.end is _End.NO_SLOTS and not run.slots):
            if too_bulky & draft.movable[source]:
                draft.full.add(target)
            return _End.NO_SLOTS if amount > model.grain / 2 else _End.REACHED
        draft.move(run.slots, target)
        amount -= run.cost
        if run.end is _End.NO_ROOM:
            draft.full.add(target)
        if run.end is not _End.NO_SLOTS:
            return run.end
        if amount <= 0:
            return _End.REACHED


def _runs(draft: Draft, slots: list[int], target: str, amount: float) -> Iterator[_Run]:
    """Offer runs upwards and downwards from several starts, and each large slot alone."""
    if not slots:
        return
    model = draft.model
    upwards = _Row(draft, slots, target)
    if model.request.is_exact:
        yield upwards.run_from(0, amount)
        return
    stride = len(slots) // _INNER_STARTS + 1
    for row in (upwards, _Row(draft, slots[::-1], target)):
        for start, slot in enumerate(row.slots):
            if start % stride == 0 or abs(slot - row.slots[start - 1]) > 1:
                yield row.run_from(start, amount)
    for start, slot in enumerate(slots):
        if model.cost[slot] > model.grain:
            yield upwards.priced(start, start + 1, _End.NO_SLOTS)


class _Row:
    """Slots of one shard in ascending or descending order, with running totals."""

    def __init__(self, draft: Draft, slots: list[int], target: str) -> None:
        model = draft.model
        self.slots = slots
        self._draft = draft
        self._source = draft.owner[slots[0]]
        self._target = target
        self._costs = list(accumulate(map(model.cost.__getitem__, slots), initial=0.0))
        self._sizes = list(accumulate(map(model.size.__getitem__, slots), initial=0))
        self._efforts = list(accumulate(map(model.effort.__getitem__, slots), initial=0.0))
        slots_per_weight = len(model.origin) / sum(model.weight.values())
        spare = draft.count[self._source] - slots_per_weight * model.weight[self._source]
        lacking = slots_per_weight * model.weight[target] - draft.count[target]
        self._even_length = max(min(spare, lacking), 0)
        """The length of a run that would also even out the numbers of slots."""

    def run_from(self, start: int, amount: float) -> _Run:
        """The run from this index whose cost is nearest to `amount`, cut to the target's room."""
        model = self._draft.model
        goal = self._costs[start] + amount
        stop = bisect_right(self._costs, goal) - 1
        end = _End.NO_SLOTS
        if stop < len(self.slots):
            short = goal - self._costs[stop]
            over = self._costs[stop + 1] - goal
            is_nearer = over <= short if stop > start else over < short
            if min(short, over) <= model.grain / 2:
                end = _End.REACHED
                stop += is_nearer
        last_fitting = bisect_right(self._sizes, self._sizes[start] + self._draft.room[self._target]) - 1
        if last_fitting < stop:
            stop = last_fitting
            end = _End.NO_SLOTS if self.slots[stop] in model.large else _End.NO_ROOM
        return self.priced(start, stop, end)

    def priced(self, start: int, stop: int, end: _End) -> _Run:
        """Price a run by what it takes to move one unit of cost: data above all, and then ranges."""
        if start == stop:
            return _Run(inf, end, [], 0)
        model = self._draft.model
        cost = self._costs[stop] - self._costs[start]
        is_lopsided = stop - start > self._even_length + _LOPSIDED * len(model.origin) / len(model.staying)
        if is_lopsided and cost <= model.grain and model.is_measured and model.weight[self._source]:
            return _Run(inf, _End.NO_SLOTS, [], 0)
        slots = self.slots[start:stop]
        low, high = sorted((slots[0], slots[-1]))
        # An end joins a range of the target, lies at the edge of a range, or cuts one of the source.
        edges = {self._target: 0, self._source: 2}
        ranges = sum(edges.get(self._draft.owner.get(slot, ""), 1) for slot in (low - 1, high + 1))
        unevenness = abs(len(slots) - self._even_length) - self._even_length
        price = self._efforts[stop] - self._efforts[start]
        price += ranges * _RANGE_PRICE * model.total / len(model.staying)
        price += unevenness * _COUNT_PRICE * model.total / len(model.origin)
        return _Run(round(price / cost, 9), end, slots, cost)

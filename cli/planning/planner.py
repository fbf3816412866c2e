"""The planner. It is pure and deterministic, so the plan that is shown is the plan that runs.

The goals, in this order: stay within memory, even out the cost, move little data, and keep ranges whole.

The rule:

1. Stop if every shard is within the threshold of its share, and none has to be drained.
2. Move runs of slots from the shards above their share to those below it (runs.py). A run ends where its
   target has its share or no more room. Of the possible runs, take the one with the least data and cuts.
3. Runs cannot even out slots that are a good part of a share each. So if the result is uneven, start again:
   place the large slots by a search (large_slots.py), and fill the gaps with runs. That scatters more, so
   use it only if it is clearly more even. Either way, if all other slots are as good as empty, even out their
   number.
4. Keep the result only if it is clearly more even than before, and then go back to 1.
5. The moves so far run together, so slots that leave a shard have made no room there. If the result is uneven
   and they free memory, plan a further stage from the result, which runs after them.

Why a second plan is empty: the last round has started from the final slot map and the final free memory, and
found nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from shoal.cli.planning.draft import Draft, Model
from shoal.cli.planning.large_slots import place_large_slots
from shoal.cli.planning.request import Request
from shoal.cli.planning.runs import move_runs
from shoal.cluster.plans import Move

_MOST_ROUNDS = 12
"""A bound on the time. Most plans take one round, and a second that finds nothing."""
_MOST_STAGES = 20
_LEAST_GAIN = 0.002
"""Whatever the threshold, measured costs must change by this part of a share."""
_ROUNDING = 1e-9


@dataclass(frozen=True, slots=True)
class Plan:
    stages: tuple[tuple[Move, ...], ...] = ()
    """The moves of one stage may run in any order. Each stage must wait for the one before."""
    is_complete: bool = True
    """False if slots that must move fit nowhere."""
    is_even: bool = True
    """Whether every shard ends within the threshold of its share."""
    oversized: tuple[int, ...] = ()
    """The slots that keep their shards above their shares, the most costly first."""
    full: tuple[str, ...] = ()
    """The shards that stay below their shares for lack of memory."""

    @property
    def moves(self) -> tuple[Move, ...]:
        return tuple(move for stage in self.stages for move in stage)


def plan_slots(request: Request) -> Plan:
    """Plan the moves for a request, in which some weight must be above 0."""
    stages: list[tuple[Move, ...]] = []
    for _ in range(_MOST_STAGES):
        plan = _plan_stage(request)
        stages += plan.stages
        if plan.is_even or not any(_frees_useful_memory(request, move) for move in plan.moves):
            break
        request = _after(request, plan.moves)
    return replace(plan, stages=tuple(stages))


def _frees_useful_memory(request: Request, move: Move) -> bool:
    source = move.source
    return source in request.free and bool(request.weights[source]) and source not in request.closed


def _after(request: Request, moves: Sequence[Move]) -> Request:
    """Return the request as it is once these moves have run."""
    slots = {shard: set(own) for shard, own in request.slots.items()}
    free = dict(request.free)
    for move in moves:
        slots[move.source].difference_update(move.slots)
        slots[move.target].update(move.slots)
        size = sum(request.sizes.get(slot, 0) for slot in move.slots)
        for shard, gain in ((move.source, size), (move.target, -size)):
            if shard in free:
                free[shard] += gain
    return replace(request, slots={shard: sorted(own) for shard, own in slots.items()}, free=free)


def _plan_stage(request: Request) -> Plan:
    """Plan the moves that fit into the memory which is free before any of them."""
    if not any(request.slots.values()):
        return Plan()
    model = Model(request)
    draft = Draft(model, model.origin)
    full: set[str] = set()
    for _ in range(_MOST_ROUNDS):
        if _is_even(draft):
            break
        result = _next_draft(draft)
        full |= result.full
        if not _is_clearly_better(result, draft):
            break
        draft = Draft(model, result.owner)  # without the rounding errors that a second plan would not have
    stages = (moves,) if (moves := _moves(draft)) else ()
    if _is_even(draft):
        return Plan(stages)
    below = [shard for shard in model.staying if draft.level(shard) < model.mean_level * (1 - _margin(model))]
    blocked = tuple(shard for shard in below if shard in full)
    return Plan(
        stages,
        is_complete=not (draft.stranded or request.is_exact),
        is_even=False,
        oversized=_oversized(draft, was_free=not (blocked or request.fixed or request.closed)),
        full=blocked,
    )


def _is_even(draft: Draft) -> bool:
    """Judge by the costs as they were measured. Slots cannot be split, so less than one is no difference."""
    model = draft.model
    held = dict.fromkeys(model.weight, 0.0)
    for slot, shard in draft.owner.items():
        held[shard] += model.measured[slot]
    level = sum(held.values()) / sum(model.weight.values())
    least = 0 if model.is_measured else 0.999
    shares = {shard: level * model.weight[shard] for shard in model.staying}
    return not draft.stranded and all(
        abs(held[shard] - share) <= max(share * (model.request.threshold / 100 + _ROUNDING), least)
        for shard, share in shares.items()
    )


def _next_draft(draft: Draft) -> Draft:
    model = draft.model
    by_runs = Draft(model, draft.owner)
    _even_out(by_runs, {})
    if model.request.is_exact or model.large <= model.fixed or _is_even(by_runs):
        return by_runs
    packed = Draft(model, draft.owner)
    _even_out(packed, place_large_slots(packed))
    emptied = [shard for shard in model.staying if draft.count[shard] and not packed.count[shard]]
    is_usable = all(_give_one_slot(packed, shard) for shard in emptied)
    return packed if is_usable and _is_clearly_better(packed, by_runs) else by_runs


def _even_out(draft: Draft, kept: Mapping[str, float]) -> None:
    is_sparse = draft.model.has_only_large_slots
    if not (is_sparse and kept):  # once the large slots are placed, runs could only shift empty ones
        move_runs(draft, kept)
    if is_sparse:
        _spread_empty_slots(draft)


def _spread_empty_slots(draft: Draft) -> None:
    """Even out the numbers of slots around the large ones, so that future keys spread."""
    model = draft.model
    slots: dict[str, list[int]] = {shard: [] for shard in model.weight}
    for slot, shard in draft.owner.items():
        slots[shard].append(slot)
    fixed = model.fixed | model.large
    by_slots = Model(replace(model.request, slots=slots, costs=None, fixed=fixed, free=draft.room))
    spread = Draft(by_slots, by_slots.origin)
    if not _is_even(spread):
        move_runs(spread, {})
    for move in _moves(spread):
        draft.move(move.slots, move.target)


def _give_one_slot(draft: Draft, shard: str) -> bool:
    """Give a shard the least costly slot that another can spare, so that it stays a primary."""
    model = draft.model
    spare = [slot for other, own in draft.movable.items() if draft.count[other] > 1 for slot in own]
    fitting = [slot for slot in spare if model.memory_for(slot, shard) <= draft.room[shard]]
    if not (fitting and model.takes(shard)):
        return False
    draft.move([min(fitting, key=lambda slot: (model.cost[slot], slot))], shard)
    return True


def _margin(model: Model) -> float:
    """The part of a share by which a shard must change to be worth any move."""
    return max(model.request.threshold / 200, _LEAST_GAIN if model.is_measured else _ROUNDING)


def _is_clearly_better(new: Draft, old: Draft) -> bool:
    """Compare the fullest shards of two drafts, then the second fullest, and so on."""
    if new.stranded != old.stranded:
        return new.stranded < old.stranded
    model = new.model
    after, before = (sorted(map(draft.level, model.staying), reverse=True) for draft in (new, old))
    for now, then in zip(after, before, strict=True):
        if abs(now - then) > _margin(model) * model.mean_level:
            # Below the mean, a rise is good if many fuller shards have each given a little.
            return now < then if then > model.mean_level else _sum_of_squares(new) < _sum_of_squares(old)
    return False


def _sum_of_squares(draft: Draft) -> float:
    return sum(draft.cost[shard] * draft.level(shard) for shard in draft.model.staying)


def _oversized(draft: Draft, *, was_free: bool) -> tuple[int, ...]:
    """Find the most costly slot of each shard whose large slots exceed its share.

    Unless every slot `was_free` to go anywhere, only one that exceeds the share by itself is to blame.
    """
    model = draft.model
    costly: dict[str, list[int]] = {}
    for slot in sorted(model.large, key=lambda slot: (-model.cost[slot], slot)):
        if model.cost[slot] > model.grain:
            costly.setdefault(draft.owner[slot], []).append(slot)
    most = model.mean_level * (1 + _margin(model))
    return tuple(
        own[0]
        for shard, own in costly.items()
        if sum(model.cost[slot] for slot in (own if was_free else own[:1])) > most * model.weight[shard]
    )


def _moves(draft: Draft) -> tuple[Move, ...]:
    """One move for each pair of shards, by target in the order of the request, as a resumed plan has them."""
    model = draft.model
    arriving: dict[str, dict[str, list[int]]] = {shard: {} for shard in model.weight}
    for slot, source in model.origin.items():
        if draft.owner[slot] != source:
            arriving[draft.owner[slot]].setdefault(source, []).append(slot)
    return tuple(
        Move(source, target, tuple(sorted(slots)))
        for target, sources in arriving.items()
        for source, slots in sources.items()
    )

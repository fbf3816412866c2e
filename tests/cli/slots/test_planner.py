"""The planner stays within memory, evens out the cost, moves little data and keeps ranges whole."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from shoal.cli.errors import CliError
from shoal.cli.planning.measurements import steady_times
from shoal.cli.planning.planner import Plan, plan_slots
from shoal.cli.planning.request import Request, for_count, for_slots
from shoal.cluster.plans import Move
from shoal.cluster.slots import SLOT_COUNT
from tests.cli.slots.plans import (
    SHAPES,
    after,
    costs_of,
    even_cluster,
    fullest,
    held,
    range_count,
    with_weight,
)

FEW_SLOTS = 512
all_shapes = pytest.mark.parametrize("shape", SHAPES)


def planned(request: Request) -> Request:
    return after(request, plan_slots(request))


def moved(request: Request, amounts: dict[int, int]) -> int:
    return sum(amounts[slot] for move in plan_slots(request).moves for slot in move.slots)


def changed_cluster(shape: str, rng: Random) -> Request:
    """A cluster in which one shard is new, leaves, or has another weight. Its bytes may be its costs."""
    costs = costs_of(shape, rng, FEW_SLOTS)
    sizes = rng.choice([costs, costs_of(rng.choice(SHAPES), rng, FEW_SLOTS)])
    cluster = even_cluster(rng.randrange(2, 8), rng.choice([costs, costs, None]), FEW_SLOTS)
    return replace(with_weight(cluster, rng.choice(["new", "s0"]), rng.randrange(3)), sizes=sizes)


@all_shapes
def test_a_second_plan_is_empty_and_only_weight_zero_empties_a_shard(shape):
    for rng in map(Random, range(25)):
        result = planned(changed_cluster(shape, rng))
        assert plan_slots(result).moves == ()
        assert [bool(own) for own in result.slots.values()] == list(map(bool, result.weights.values()))


@all_shapes
def test_under_tight_memory_no_plan_exceeds_a_limit_and_a_second_one_is_empty(shape):
    for rng in map(Random, range(25)):
        request = changed_cluster(shape, rng)
        average = sum(request.sizes.values()) // len(request.slots)
        free = {shard: average * rng.choice((0, 0.1, 0.5, 1, 3)) for shard in request.slots}
        request = replace(request, free=free)
        plan = plan_slots(request)
        for stage in plan.stages:
            left = dict(request.free)
            for move in stage:  # in any order, all slots may arrive before one leaves
                assert set(move.slots) <= set(request.slots[move.source])
                left[move.target] -= sum(request.sizes[slot] for slot in move.slots)
            assert min(left.values()) >= 0
            request = after(request, Plan((stage,)))
        assert plan_slots(request).moves == ()


def best_possible(costs: list[int], weights: list[int]) -> float:
    """Try every assignment of the slots."""
    sums = {(0,) * len(weights)}
    for cost in costs:
        sums = {(*each[:at], each[at] + cost, *each[at + 1 :]) for each in sums for at in range(len(weights))}
    return min(max(cost / weight for cost, weight in zip(each, weights, strict=True)) for each in sums)


@all_shapes
def test_the_fullest_shard_is_within_five_percent_of_the_best_possible(shape):
    for rng in map(Random, range(40)):
        costs = costs_of(shape, rng, rng.randrange(4, 8))
        weights = {shard: rng.choice((1, 1, 1, 2)) for shard in "abcd"[: rng.choice((2, 3, 3, 4))]}
        owners = {slot: rng.choice(list(weights)) for slot in costs}
        slots = {shard: [slot for slot in costs if owners[slot] == shard] for shard in weights}
        result = planned(Request(slots, weights, threshold=2, costs=costs))
        assert fullest(result) <= 1.05 * best_possible(list(costs.values()), list(weights.values()))


@pytest.mark.parametrize("keys", [0, 2000, 100_000])
def test_a_fourth_shard_gets_a_few_ranges_and_its_share_of_the_slots(keys):
    costs = dict.fromkeys(range(SLOT_COUNT), 0)
    for slot in Random(0).choices(range(SLOT_COUNT), k=keys):
        costs[slot] += 1
    result = planned(with_weight(even_cluster(3, costs), "new", 1))
    assert range_count(result) <= 10
    assert len(result.slots["new"]) == pytest.approx(SLOT_COUNT / 4, rel=0.1)
    assert fullest(result) <= 1.02 * keys / 4


@all_shapes
def test_twenty_changes_leave_few_ranges(shape):
    rng = Random(0)
    slots = SLOT_COUNT // 8
    cluster = even_cluster(3, costs_of(shape, rng, slots), slots)
    for number in range(20):
        shards = [shard for shard, weight in cluster.weights.items() if weight]
        if len(shards) < 3 or rng.random() < 0.5:
            cluster = planned(with_weight(cluster, f"new{number}", 1))
        else:
            cluster = planned(with_weight(cluster, rng.choice(shards), rng.choice((0, 0, 2, 3))))
    assert range_count(cluster) <= 200


def test_by_slots_each_shard_gets_its_share_and_none_both_gives_and_takes():
    for rng in map(Random, range(40)):
        cluster = even_cluster(rng.randrange(2, 7), slots=FEW_SLOTS)
        weights = {shard: rng.randrange(shard == "s0", 10) for shard in cluster.slots}
        request = replace(cluster, weights=weights, threshold=0)
        plan = plan_slots(request)
        assert not {move.source for move in plan.moves} & {move.target for move in plan.moves}
        for shard, slots in held(after(request, plan)).items():
            assert abs(slots - FEW_SLOTS * weights[shard] / sum(weights.values())) <= 1


def test_within_the_threshold_nothing_moves():
    slots = {"a": range(8200), "b": range(8200, SLOT_COUNT)}
    assert plan_slots(Request(slots, {"a": 1, "b": 1}, threshold=2)).moves == ()
    assert plan_slots(Request(slots, {"a": 1, "b": 1}, threshold=0.05)).moves == (
        Move("a", "b", tuple(range(8192, 8200))),
    )


def test_a_slot_above_a_share_is_named_and_the_other_shards_are_still_evened_out():
    costs = {0: 9000} | dict.fromkeys(range(6000, 6900), 1) | dict.fromkeys(range(12000, 12100), 1)
    request = even_cluster(3, costs)
    plan = plan_slots(request)
    assert (plan.is_even, plan.oversized) == (False, (0,))
    assert [(move.source, move.target) for move in plan.moves] == [("s1", "s2")], "s0 has nothing to gain"
    assert held(after(request, plan))["s1"] == pytest.approx(500, rel=0.05)


def test_hot_slots_move_without_the_cold_data_around_them():
    sizes = dict.fromkeys(range(SLOT_COUNT), 1000)
    loads = dict.fromkeys(range(SLOT_COUNT), 1) | dict.fromkeys(range(200, 5200, 250), 550)
    request = replace(even_cluster(3, loads), sizes=sizes)
    assert fullest(planned(request)) <= 1.02 * sum(loads.values()) / 3
    assert moved(request, sizes) < 0.06 * sum(sizes.values()), "two ranges would have 15%"


@pytest.mark.parametrize("change", [("new", 1), ("s2", 0), ("s0", 1)])
def test_a_few_used_slots_leave_every_shard_its_part_of_the_empty_ones(change):
    for rng in map(Random, range(2)):
        used = [*rng.sample(range(5000), 12), *rng.sample(range(5000, SLOT_COUNT), 8)]
        result = planned(
            with_weight(even_cluster(3, {slot: rng.randrange(50, 150) for slot in used}), *change)
        )
        counts = [len(own) for own in result.slots.values() if own]
        assert min(counts) > max(counts) / 4


def test_a_spike_is_no_load_but_slow_commands_in_many_slots_are():
    steady, spiked, slow = [0, 10, 20, 30], [0, 10, 5020, 5030], [0, 0, 900, 900]
    assert steady_times(list(zip(*[steady] * 30, spiked, strict=True))) == [30] * 31
    assert steady_times(list(zip(*[slow] * 30, steady, strict=True))) == [*[900] * 30, 30]


def test_a_drain_fills_the_shards_that_have_room_and_moves_no_other_slot():
    sizes = dict.fromkeys(range(SLOT_COUNT), 10) | {16000: 20_000}
    request = with_weight(even_cluster(4), "s3", 0)
    free = {"s0": 5000, "s1": 22_000, "s2": 35_000}
    request = replace(request, fixed=range(12288), sizes=sizes, free=free)
    plan = plan_slots(request)
    assert plan.is_complete and {move.source for move in plan.moves} == {"s3"}
    assert min(after(request, plan).free.values()) >= 0
    assert not plan_slots(replace(request, free=free | {"s2": 30_000})).is_complete


def test_a_few_keys_do_not_decide_the_drain_of_a_nearly_empty_cluster():
    request = replace(with_weight(even_cluster(3, {0: 100}), "s2", 0), expected_cost=10**8)
    assert len(planned(request).slots["s0"]) == pytest.approx(SLOT_COUNT / 2, rel=0.01)


def test_a_reshard_takes_the_lowest_slots_of_its_sources_in_proportion():
    for rng in map(Random, range(40)):
        sources = {f"s{index}": range(100 * index, 100 * index + rng.randrange(1, 99)) for index in range(4)}
        available = sum(map(len, sources.values()))
        count = rng.choice((1, available, rng.randrange(1, available)))
        moves = plan_slots(for_count(sources, "target", count)).moves
        assert sum(len(move.slots) for move in moves) == count
        for move in moves:
            assert (move.target, move.slots) == ("target", tuple(sources[move.source][: len(move.slots)]))
            assert abs(len(move.slots) - count * len(sources[move.source]) / available) < 1
    with pytest.raises(CliError, match="ask for less"):
        for_count(sources, "target", available + 1)


def test_a_reshard_skips_a_slot_that_does_not_fit():
    request = replace(for_count({"a": range(100)}, "b", 3), sizes={1: 1000}, free={"b": 500})
    assert plan_slots(request).moves == (Move("a", "b", (0, 2, 3)),)


def test_named_slots_end_at_the_target_and_naming_them_again_moves_nothing():
    owned = even_cluster(4, slots=FEW_SLOTS).slots
    for rng in map(Random, range(20)):
        wanted = sorted(rng.sample(range(FEW_SLOTS), rng.randrange(50)))
        result = planned(for_slots(owned, "s1", wanted))
        assert result.slots["s1"] == wanted
        assert plan_slots(for_slots(result.slots, "s1", wanted)).moves == ()


def test_a_named_slot_without_owner_is_an_error():
    with pytest.raises(CliError, match="slot 7 has no owner"):
        for_slots({"a": [1], "b": [2]}, "a", [2, 7])

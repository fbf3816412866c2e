"""The generator, the text form and the shrinker."""

from __future__ import annotations

from itertools import pairwise

import pytest

from shoal.cluster.slots import SLOT_COUNT, key_slot
from tests.bench.schedules.generator import SUPERVISOR_MS, generate
from tests.bench.schedules.schedule import PERSISTENCE, STEP_MS, Kind, Schedule
from tests.bench.schedules.shrinker import shrink
from tests.bench.schedules.workload import TAGS, TIMEOUT_MS, batch_times

SAMPLE = [generate(seed) for seed in range(150)]
EVENTS = [event for schedule in SAMPLE for event in schedule.events]


def test_a_seed_always_gives_the_same_schedule():
    assert [generate(seed) for seed in range(len(SAMPLE))] == SAMPLE
    assert len(set(map(str, SAMPLE))) > 0.9 * len(SAMPLE)


def test_a_sample_has_every_kind_of_event_and_of_cluster():
    assert {event.kind for event in EVENTS} == set(Kind)
    assert any(event.kind is Kind.KILL and event.for_ms == SUPERVISOR_MS for event in EVENTS)
    assert {schedule.persistence for schedule in SAMPLE} == PERSISTENCE.keys()
    assert {len(schedule.shards) for schedule in SAMPLE} == {1, 2, 3}
    assert {len(nodes) for schedule in SAMPLE for nodes in schedule.machines.values()} == {1, 2}


def test_every_time_is_a_step_of_the_run():
    times = {ms for event in EVENTS for ms in (event.at_ms, event.end_ms, event.backup_ms)}
    assert {ms % STEP_MS for ms in times} == {0}


def test_a_printed_schedule_can_be_replayed():
    assert [Schedule.parse(str(schedule)) for schedule in SAMPLE] == SAMPLE


@pytest.mark.parametrize(
    "text",
    [
        "snapshots, sync delay 5",
        "tapes, sync delay 5; m1=a1",
        "snapshots, sync delay 5; m1=a2",
        "snapshots, sync delay 5; m1=a1 m2=b1 m3=c1 m4=d1",
        "snapshots, sync delay 5; m1=a1; 2.0 kill m2 for 1.0",
        "snapshots, sync delay 5; m1=a1; 2.0 kill m1",
        "snapshots, sync delay 5; m1=a1; 2.0 kill m1 for 0.0",
        "snapshots, sync delay 5; m1=a1; 2.0 melt m1 for 1.0",
        "snapshots, sync delay 5; m1=a1; 2.0 restore m1 for 1.0 from 3.0",
    ],
)
def test_a_schedule_that_cannot_run_is_refused(text):
    with pytest.raises(ValueError, match=r"\w"):
        Schedule.parse(text)


def test_no_write_is_in_flight_at_an_event():
    for schedule in SAMPLE[:20]:
        for batch in batch_times(schedule, schedule.end_ms):
            assert not any(batch <= event.at_ms <= batch + TIMEOUT_MS + STEP_MS for event in schedule.events)


@pytest.mark.parametrize("count", TAGS)
def test_each_shard_has_a_tag_in_its_slots(count):
    bounds = pairwise(SLOT_COUNT * index // count for index in range(count + 1))
    assert all(
        first <= key_slot(tag.encode()) < end for tag, (first, end) in zip(TAGS[count], bounds, strict=True)
    )


def test_shrinking_keeps_only_what_the_fault_needs():
    schedule = Schedule.parse(
        "snapshots, sync delay 5; m1=a1+b2 m2=b1+a2 m3=a3; "
        "1.0 save m1 m3; 2.0 stop m1 m3 for 1.0; 2.5 kill m2 for 0.5; 6.0 kill m3 for 0.3"
    )

    def still_fails(smaller):
        return {2000, 2500} <= {event.at_ms for event in smaller.events} and "a1" in smaller.nodes

    smallest = "snapshots, sync delay 5; m1=a1 m2=a2; 2.0 stop m1 for 1.0; 2.5 kill m2 for 0.5"
    assert str(shrink(schedule, still_fails)) == smallest

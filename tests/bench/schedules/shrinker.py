"""Reduces a schedule to what its fault needs."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace

from tests.bench.schedules.schedule import Schedule


def shrink(schedule: Schedule, still_fails: Callable[[Schedule], bool]) -> Schedule:
    """Try to drop each event, then each shard, then each replica. One pass, because each try takes long."""

    def attempt(smaller: Schedule) -> Schedule:
        return smaller if smaller != schedule and smaller.events and still_fails(smaller) else schedule

    for event in reversed(schedule.events):
        schedule = attempt(replace(schedule, events=tuple(each for each in schedule.events if each != event)))
    for shard in reversed(schedule.shards):
        schedule = attempt(_without(schedule, [node for node in schedule.nodes if node[0] == shard]))
    for node in reversed(schedule.nodes):
        if not node.endswith("1"):
            schedule = attempt(_without(schedule, [node]))
    return schedule


def _without(schedule: Schedule, dropped: Collection[str]) -> Schedule:
    """Drop these nodes, the machines that are then empty, and the events that then strike none."""
    machines = {
        name: left
        for name, nodes in schedule.machines.items()
        if (left := tuple(node for node in nodes if node not in dropped))
    }
    events = tuple(
        replace(event, machines=struck)
        for event in schedule.events
        if (struck := tuple(name for name in event.machines if name in machines))
    )
    return replace(schedule, machines=machines, events=events)

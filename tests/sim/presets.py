"""Runs that stage one subject, because its faults must strike at moments that chance would rarely find."""

from __future__ import annotations

from functools import cache
from random import Random

from tests.sim.absences.trial import Absence
from tests.sim.layout_runs import trial as bootstrap
from tests.sim.migration import trial as migration
from tests.sim.plain import trial as plain
from tests.sim.planned import trial as planned
from tests.sim.planned.coverage import report_coverage
from tests.sim.planned.operations import OPERATIONS
from tests.sim.planned.pending import PENDING
from tests.sim.planned.stalls import StalledTrial


@cache
def _count_steps(seed: int, is_durable: bool) -> int:
    return len(migration.record_steps(seed, is_durable=is_durable))


def _migration(seed: int, fault: str, is_durable: bool) -> migration.Trial:
    """Successive seeds strike at each step of one migration, and then go on to the next."""
    number, step = 0, seed
    while step >= (steps := _count_steps(number, is_durable)):
        number, step = number + 1, step - steps
    fault = fault or Random(seed).choice(list(migration.FAULTS))
    return migration.Trial(number, fault, step, is_durable=is_durable)


PRESETS = {
    "bootstrap": lambda seed, only, is_durable: bootstrap.Trial(seed),
    "migration": _migration,
    "absence": lambda seed, only, is_durable: Absence.at_random(seed),
    "episodes": lambda seed, only, is_durable: plain.Trial(seed, only),
    "planned": lambda seed, only, is_durable: planned.Trial(seed, only.split(), is_durable=is_durable),
    "stalls": lambda seed, only, is_durable: StalledTrial(seed, only.split(), is_durable=is_durable),
}
"""Each returns a trial, which has a `cluster` and can `run`."""
VARIANTS = {
    "migration": migration.FAULTS,
    "episodes": plain.EPISODES,
    "planned": (*OPERATIONS, *PENDING),
    "stalls": (*OPERATIONS, *PENDING),
}
COVERAGE_REPORTS = {"planned": report_coverage}
"""Each prints what the seeds have reached, from their counts, and returns whether that is enough."""

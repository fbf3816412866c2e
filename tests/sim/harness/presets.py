"""Runs that stage one subject, because its faults must strike at moments that chance would rarely find."""

from __future__ import annotations

from functools import cache
from random import Random

from tests.bench.schedules.generator import generate
from tests.sim.absences.trial import Absence
from tests.sim.costs.trial import Restarts
from tests.sim.layout_runs import trial as bootstrap
from tests.sim.migration import trial as migration
from tests.sim.plain import trial as plain
from tests.sim.planned import trial as planned
from tests.sim.planned.coverage import report_coverage
from tests.sim.planned.operations import OPERATIONS
from tests.sim.planned.pending import PENDING
from tests.sim.planned.stalls import StalledTrial
from tests.sim.twins.trial import Twins

SEEDS_PER_MIGRATION = 1000
"""More than any migration has steps."""


@cache
def _count_steps(seed: int, is_durable: bool) -> int:
    count = len(migration.record_steps(seed, is_durable=is_durable))
    assert count <= SEEDS_PER_MIGRATION, "no seed would strike at the last steps"
    return count


def _migration(seed: int, fault: str, is_durable: bool) -> migration.Trial:
    """Successive seeds strike at each step of one migration in turn, and later at those of the next."""
    number, step = divmod(seed, SEEDS_PER_MIGRATION)
    step %= _count_steps(number, is_durable)
    fault = fault or Random(seed).choice(list(migration.FAULTS))
    return migration.Trial(number, fault, step, is_durable=is_durable)


PRESETS = {
    "bootstrap": lambda seed, only, is_durable: bootstrap.Trial(seed),
    "migration": _migration,
    "absence": lambda seed, only, is_durable: Absence.at_random(seed),
    "episodes": lambda seed, only, is_durable: plain.Trial(seed, only),
    "planned": lambda seed, only, is_durable: planned.Trial(seed, only.split(), is_durable=is_durable),
    "restarts": lambda seed, only, is_durable: Restarts(seed, has_crashes=only == "crashes"),
    "stalls": lambda seed, only, is_durable: StalledTrial(seed, only.split(), is_durable=is_durable),
    "twins": lambda seed, only, is_durable: Twins(generate(seed)),
}
"""Each returns a trial, which has a `cluster` and can `run`."""
MIX = (
    *[("", False)] * 7,
    ("restarts", False),
    *[("planned", False)] * 4,
    ("planned", True),
    ("stalls", False),
    *[("episodes", False)] * 2,
    ("migration", False),
    ("migration", True),
    ("bootstrap", False),
    ("absence", False),
)
"""What successive seeds of `--mix` run: the preset, if any, and whether durable mode is forced."""
VARIANTS = {
    "migration": migration.FAULTS,
    "episodes": plain.EPISODES,
    "planned": (*OPERATIONS, *PENDING),
    "restarts": ("crashes",),
    "stalls": (*OPERATIONS, *PENDING),
}
COVERAGE_REPORTS = {"planned": report_coverage}
"""Each prints what the seeds have reached, from their counts, and returns whether that is enough."""

"""A sample of `python -m tests.sim --preset migration`, and the planted bugs."""

from __future__ import annotations

from functools import cache
from random import Random

import pytest

from tests.sim.bugs import bugs_of
from tests.sim.migration.trial import FAULTS, LAYOUTS, SOURCE, TARGET, Trial, find_steps, record_steps
from tests.sim.runs import is_found

steps_from = cache(find_steps)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("host", [SOURCE, TARGET])
def test_a_fault_right_after_the_grant_loses_nothing(fault, host):
    seed = list(FAULTS).index(fault) % len(LAYOUTS)
    Trial(seed, fault, steps_from(seed, b"GRANTED", host)[2]).run()


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_in_durable_mode_loses_no_write(fault):
    seed = list(FAULTS).index(fault)
    step = Random(seed).randrange(len(record_steps(seed, is_durable=True)))
    Trial(seed, fault, step, is_durable=True).run()


@pytest.mark.parametrize(
    ("seed", "fault", "step"), [(38, "restart", 32), (56, "crash", 77), (74, "crash", 41)]
)
def test_two_primaries_of_a_new_durable_shard_do_not_follow_each_other(seed, fault, step):
    Trial(seed, fault, step, is_durable=True).run()


def test_the_fsyncs_of_an_idle_target_do_not_hold_back_its_writes():
    Trial(4, "power-cut", 26).run()


def test_an_import_that_is_cancelled_before_the_source_hears_of_it_can_be_repeated():
    Trial(11, "cancel", 8).run()


def test_a_seed_determines_the_run():
    first, second = Trial(0, "crash", 40), Trial(0, "crash", 40)
    first.run()
    second.run()
    assert first.cluster.log == second.cluster.log


@pytest.mark.parametrize("bug", bugs_of("migration"))
def test_a_planted_bug_is_found(bug):
    assert is_found(bug)

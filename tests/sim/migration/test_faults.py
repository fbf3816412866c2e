"""A sample of `python -m tests.sim.migration`, and the planted bugs."""

from __future__ import annotations

from functools import cache
from random import Random

import pytest

from shoal.node.server.state.effects import SendToPeer
from tests.sim.checkers import Violation
from tests.sim.migration import planted_bugs as bugs
from tests.sim.migration.trial import FAULTS, LAYOUTS, Trial, record_steps

SOURCE, TARGET = "10.0.0.0", "10.0.1.0"


@cache
def steps_from(seed: int, message: bytes, host: str) -> list[int]:
    """The steps of one node, from the moment when the source sends a message."""
    steps = record_steps(seed)
    first = next(
        at for at, (_, step) in enumerate(steps) if isinstance(step, SendToPeer) and message in step.data
    )
    return [at for at, (node, _) in enumerate(steps) if at >= first and node.host == host]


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


@pytest.mark.parametrize(
    ("plant", "seed", "fault", "message", "host", "violation"),
    [
        (bugs.drop_concurrent_writes, 0, "cancel", b"GRANTED", SOURCE, "writes are lost"),
        (bugs.send_writes_twice, 0, "cancel", b"GRANTED", SOURCE, "writes are duplicated"),
        (bugs.resume_after_a_timeout, 1, "separate-shards", b"GRANTED", TARGET, "both shards serve"),
        (bugs.never_refuse, 1, "restart", b"GRANTED", SOURCE, "stuck"),
        (bugs.always_refuse, 1, "silent-target", b"GRANTED", TARGET, "both shards serve"),
        (bugs.forget_records_at_restart, 1, "restart", b"GRANTED", TARGET, "stuck|duplicated"),
        (bugs.keep_records_from_replicas, 5, "late-claim", b"GRANTED", TARGET, "lost|both shards serve"),
        (
            bugs.do_not_wait_for_replicas,
            5,
            "stalled-replication",
            b"ESTABLISH",
            TARGET,
            "lost|both shards serve",
        ),
        (bugs.skip_the_fsync, 1, "power-cut", b"GRANTED", TARGET, "keys are lost"),
        (bugs.drop_records_early, 5, "late-claim", b"GRANTED", TARGET, "lost|stuck|duplicated"),
        (bugs.leave_a_database_behind, 8, "cancel", b"GRANTED", SOURCE, "keys are lost"),
        (bugs.trim_databases_by_their_keys, 8, "cancel", b"GRANTED", SOURCE, "keys are lost"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, plant, seed, fault, message, host, violation):
    with pytest.raises(Violation, match=violation):
        plant(monkeypatch)
        for same_layout in range(seed, 10 * len(LAYOUTS), len(LAYOUTS)):
            for step in steps_from.__wrapped__(same_layout, message, host)[:12:3]:
                Trial(same_layout, fault, step).run()
